'use strict';

const dgram = require('node:dgram');

/**
 * Announces thousands of new brokers per second to keep JavaScript busy with changes. It doesn't
 * keep the process alive. Returns a function that stops the flood.
 */
function flood(port) {
    const socket = dgram.createSocket('udp4').bind(0).unref();
    let number = 0;

    const timer = setInterval(() => {
        for (let count = 0; count < 20; count += 1) {
            number += 1;
            const address = `10.${(number >> 16) & 255}.${(number >> 8) & 255}.${number & 255}`;
            socket.send(`imq-broker\tid-${number}\tup\t${address}:6379\t60`, port, '127.0.0.1');
        }
    }, 2).unref();

    return () => {
        clearInterval(timer);
        socket.close();
    };
}

module.exports = { flood };
