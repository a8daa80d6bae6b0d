'use strict';

// All scenarios that `npm test` leaves out.

const { describeScenarios } = require('./describe-scenarios.js');
const { QUICK_SCENARIOS } = require('./quick-scenarios.js');

describeScenarios(name => !QUICK_SCENARIOS.includes(name));
