'use strict';

const { findCores, wrapCreate } = require('../lib/register.js');

findCores().forEach(file => wrapCreate(require(file)));
