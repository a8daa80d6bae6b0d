'use strict';

const { median } = require('../../testing/workload/median.js');

/**
 * Compares the results of a metric with its targets. A row of a metric has:
 *
 * - `key`: which number of the results it shows
 * - `target`: the number may be at most `most`, and at most `ratio` times that of the peer. With
 *   `loses`, the target is not checked if both numbers are 0
 * - `noisy`: short trials cannot check the target
 *
 * @param {object} metric
 * @param {Record<string, Record<string, number>[]>} samples - what `runTrials` returned
 * @param {boolean} quick - whether the trials were short
 */
function judge(metric, samples, quick) {
    return metric.rows.map(({ title, unit, key, target, noisy }) => {
        const medianOf = subject => median(samples[subject].map(sample => sample[key]));
        const ours = medianOf('ours');
        const peer = samples.peer && medianOf('peer');
        const ratio = peer > 0 ? ours / peer : undefined;
        const isChecked =
            target && !(quick && noisy) && !(target.loses && ours === 0 && peer === 0);

        return {
            title,
            unit,
            ours,
            peer,
            ratio,
            target,
            holds: isChecked ? holds(target, ours, ratio) : undefined,
        };
    });
}

function holds({ ratio: limit, most }, ours, ratio) {
    return (
        (most === undefined || ours <= most) &&
        (limit === undefined || (ratio !== undefined && ratio <= limit))
    );
}

exports.judge = judge;
