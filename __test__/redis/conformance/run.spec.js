'use strict';

const { compareWithControl } = require('./describe-scenarios.js');
const { UNFINISHED } = require('./unfinished-scenarios.js');

describe('the scenario runner', () => {
    it.concurrent('passes a scenario that reaches its end', async () => {
        expect(await compareWithControl('reaches its end')).toContain('| 0 of 1 |');
    });

    it.concurrent.each(UNFINISHED)('fails a scenario that %s', async name => {
        const kind = name.includes('control') ? 'core' : 'ours';
        const stage = name.includes('cleanup') ? 'its cleanup' : 'the scenario';

        await expect(compareWithControl(name)).rejects.toThrow(
            new RegExp(`the "${kind}" run exited with 1:.*exited during ${stage}`, 's'),
        );
    });
});
