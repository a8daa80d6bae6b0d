// `node --import imqueue-udp-cluster/register` makes the manager the default of a process: see docs/tools.md.
// oxlint-disable-next-line unicorn/require-module-specifiers -- it exports nothing
export {};
