export { setDefaultManager } from './index.js';
