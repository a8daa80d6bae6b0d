const { startFleet } = require('imqueue-udp-cluster/testing');
const { Calculator, CalculatorClient } = require('./calculator.js');

let fleet, service, client;

beforeAll(async () => {
    fleet = await startFleet({ brokers: 2 });
    service = new Calculator(fleet.options);
    client = new CalculatorClient(fleet.options);
    await Promise.all([service.start(), client.start()]);
});

afterAll(async () => {
    await Promise.all([client?.destroy(), service?.destroy()]);
    await fleet?.stop();
});

test('doubles a number', async () => {
    expect(await client.double(21)).toBe(42);
});
