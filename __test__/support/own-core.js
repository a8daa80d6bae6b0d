'use strict';

// Keeps the unit tests on the checkout's core, since some are about its version in particular.
delete process.env.IMQ_CORE_DIR;
// That removes jest.config.js's preload, which a child process may not be allowed to read.
delete process.env.NODE_OPTIONS;
