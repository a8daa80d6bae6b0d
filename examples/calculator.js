'use strict';

// An rpc service and its client. Replace them with your own.

const { IMQClient, IMQService, expose } = require('@imqueue/rpc');

class Calculator extends IMQService {
    /**
     * @param {number} number
     * @returns {number}
     */
    double(number) {
        return 2 * number;
    }
}

// Clients can only call exposed methods, so add a line like this for each new one.
exposeMethod('double', [Number], Number);

/** The plain JavaScript equivalent of `@expose()`. rpc 1.x also needs the method's types. */
function exposeMethod(name, parameterTypes, returnType) {
    const { prototype } = Calculator;

    Reflect.defineMetadata?.('design:paramtypes', parameterTypes, prototype, name);
    Reflect.defineMetadata?.('design:returntype', returnType, prototype, name);
    expose()(prototype, name, Object.getOwnPropertyDescriptor(prototype, name));
}

class CalculatorClient extends IMQClient {
    double(number) {
        return this.remoteCall(number, 'double');
    }
}

module.exports = { Calculator, CalculatorClient };
