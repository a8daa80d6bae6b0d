'use strict';

// The rpc service and client used by the tests, demo and benchmarks. Like examples/calculator.js,
// but loads rpc from IMQ_CORE_DIR.

const { IMQClient, IMQService, expose } = require('./imqueue.js').rpc;
const { sleep } = require('./wait.js');

class Calculator extends IMQService {
    /**
     * @param {number} number
     * @returns {number}
     */
    double(number) {
        return 2 * number;
    }

    /**
     * @param {any} value
     * @returns {any}
     */
    echo(value) {
        return value;
    }

    /**
     * @param {any} value
     * @param {number} ms
     * @returns {Promise<any>}
     */
    echoAfter(value, ms) {
        return sleep(ms, value);
    }
}

// The plain JavaScript equivalent of `@expose()`. Only rpc 1.x reads the metadata.
for (const [method, types] of Object.entries({
    double: [Number],
    echo: [Object],
    echoAfter: [Object, Number],
})) {
    const { prototype } = Calculator;

    Reflect.defineMetadata?.('design:paramtypes', types, prototype, method);
    Reflect.defineMetadata?.('design:returntype', types[0], prototype, method);
    expose()(prototype, method, Object.getOwnPropertyDescriptor(prototype, method));
}

class CalculatorClient extends IMQClient {
    /** Pass an `IMQDelay` to delay the call. */
    double(number, ...delay) {
        return this.remoteCall(number, ...delay, 'double');
    }
}

module.exports = { Calculator, CalculatorClient };
