'use strict';

const { execFile } = require('node:child_process');

const { senderProgram } = require('./native');

/** Sends the announcements of many brokers to one port, from other processes. */
class Sender {
    #children = new Set();
    #port;

    constructor(port) {
        this.#port = port;
    }

    /**
     * @param {object} fleet
     * @param {number | string} fleet.brokers - how many there are. With `new`, each datagram comes
     *     from a new one, whose id is the time of sending. With `key=ID`, signatures are wrong
     * @param {number} fleet.rate - datagrams a second
     * @param {number} fleet.seconds - for how long
     * @returns {Promise<number>} resolves when all datagrams are sent, with their number
     */
    announce({ brokers, rate, seconds }) {
        return new Promise((resolve, reject) => {
            const args = [this.#port, brokers, rate, seconds].map(String);
            const child = execFile(senderProgram(), args, (error, output) => {
                this.#children.delete(child);
                if (error) {
                    reject(error);
                } else {
                    resolve(JSON.parse(output).sent);
                }
            });
            this.#children.add(child);
        });
    }

    close() {
        this.#children.forEach(child => child.kill('SIGKILL'));
    }
}

exports.Sender = Sender;
