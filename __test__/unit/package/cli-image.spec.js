'use strict';

// Checks the files in the CLI's Docker image without building it.

const { existsSync } = require('node:fs');
const { join, relative, sep } = require('node:path');

const { advise } = require('../../../lib/cli/commands/doctor/advice.js');
const { ROOT, readSource } = require('../../support/repository.js');

it("the CLI's image has the docs that doctor links to", () => {
    const [stage] = /^FROM \S+ AS cli$.*?^ENTRYPOINT/ms.exec(
        readSource('deploy/docker/Dockerfile'),
    );
    const advice = advise('unknownKey', { listens: true, port: 63_000 });
    const page = relative(ROOT, advice.slice(advice.lastIndexOf(': ') + 2));
    const [folder] = page.split(sep);

    expect(existsSync(join(ROOT, page))).toBe(true);
    expect(stage.split('\n')).toContain(`COPY ${folder} ${folder}`);
    expect(readSource('.dockerignore').split('\n')).not.toContain(folder);
});
