'use strict';

const { isDisturbed, repeatIfDisturbed } = require('../../../bench/steal.js');

describe('repeatIfDisturbed', () => {
    it.each([
        ['keeps a run with no CPU steal', [0], 0, false],
        ['keeps a run at the steal limit', [3], 0, false],
        ['replaces a disturbed run, even with a slower one', [4, 1], 1, false],
        ['flags a repeat that is still disturbed', [30, 10], 1, true],
        ['keeps and flags the first attempt if the repeat is noisier', [10, 30], 0, true],
    ])('%s', async (_, stealPercents, kept, isFlagged) => {
        const rates = [900, 500];
        const ticks = { stolen: 7000, user: 1000 };
        const readStat = () => `cpu  ${ticks.user} 0 0 0 0 0 0 ${ticks.stolen} ${ticks.user} 0\n`;
        let attempts = 0;

        const run = await repeatIfDisturbed(() => {
            ticks.stolen += stealPercents[attempts];
            ticks.user += 100 - stealPercents[attempts];
            return { rate: rates[attempts++] };
        }, readStat);

        expect(attempts).toBe(stealPercents.length);
        expect(run).toEqual({
            isRepeated: attempts > 1,
            rate: rates[kept],
            steal: stealPercents[kept] / 100,
        });
        expect(isDisturbed(run)).toBe(isFlagged);
    });
});
