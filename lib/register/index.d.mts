// The preload has no exports. See docs/tools.md.

// oxlint-disable-next-line unicorn/require-module-specifiers -- makes this file a module
export {};
