'use strict';

// Keeps the unit tests on the checkout's core, since some are about its version in particular.
delete process.env.IMQ_CORE_DIR;
