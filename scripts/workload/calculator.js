'use strict';

// The rpc service that tests, demo and benchmarks call, and its client.
// examples/calculator.js is the same for users. This one loads the rpc that IMQ_CORE_DIR names.

const { IMQClient, IMQService, expose } = require('./imqueue.js').rpc;

class Calculator extends IMQService {
    /**
     * @param {number} number
     * @returns {number}
     */
    double(number) {
        return 2 * number;
    }
}

// What TypeScript makes of `@expose()`. Only rpc 1.x reads the metadata.
const { prototype } = Calculator;
Reflect.defineMetadata?.('design:paramtypes', [Number], prototype, 'double');
Reflect.defineMetadata?.('design:returntype', Number, prototype, 'double');
expose()(prototype, 'double', Object.getOwnPropertyDescriptor(prototype, 'double'));

class CalculatorClient extends IMQClient {
    /** With an `IMQDelay`, the service gets the call later. */
    double(number, ...delay) {
        return this.remoteCall(number, ...delay, 'double');
    }
}

module.exports = { Calculator, CalculatorClient };
