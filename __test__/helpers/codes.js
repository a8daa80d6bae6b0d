'use strict';

// Finds the error codes and the log codes in the sources. Where a code cannot be read, the scan throws.

const { readFileSync, readdirSync } = require('node:fs');
const { join } = require('node:path');
const ts = require('typescript');

const LOG_METHODS = ['once', 'report', 'write'];

/** The callbacks that get their codes from Rust. */
const ADDON_CALLBACK = /^#?(log|onFailed|onLog|onNotice|onRequestFailed|takeEvents)$/;

/** Comments, raw strings, strings and characters of Rust. */
const RUST_TEXT = /\/\/.*|\/\*[^]*?\*\/|\br(#*)"[^]*?"\1|"(?:\\[^]|[^"\\])*"|'(?:\\.|[^'\\])'/g;

/** All codes of the checkout at `root`, sorted. */
function findCodes(root) {
    const read = (folder, pattern) =>
        readdirSync(join(root, folder), { recursive: true })
            .filter(name => pattern.test(name) && !/\b(tests?|simulation)\b/.test(name))
            .map(name => readFileSync(join(root, folder, name), 'utf8'));
    // Without the command line: `doctor` prints its advice beside each code, so those have no sections.
    const scripts = read('lib', /^(?!cli\b).*\.[cm]?js$/);
    const codes = [
        ...[readFileSync(join(root, 'index.js'), 'utf8'), ...scripts].flatMap(codesOfScript),
        ...codesOfTransport([...read('crates/transport/src', /\.rs$/), ...read('src', /\.rs$/)]),
        ...codesOfNotices(read('crates', /\.rs$/)),
    ];

    return [...new Set(codes)].toSorted();
}

function unreadable(source) {
    throw new Error(`cannot read the code in: ${source.trim()}. Pass it as a literal string`);
}

/** The second argument of each call of a logger, and each value that is given to a property `code`. */
function codesOfScript(text) {
    const nodes = [];
    const visit = node => {
        nodes.push(node);
        ts.forEachChild(node, visit);
    };

    visit(ts.createSourceFile('source.js', text, ts.ScriptTarget.Latest, true));
    // The logger itself only passes codes on.
    if (nodes.some(node => ts.isClassDeclaration(node) && nameOf(node) === 'ThrottledLogger')) {
        return [];
    }
    return nodes.flatMap(node => {
        const code = codeIn(node);

        return code ? valuesOf(code, nodes) : [];
    });
}

/** The name of a declaration, or the last name in `a.b.c`. */
function nameOf(node) {
    return ts.isIdentifier(node) ? node.text : node.name?.getText();
}

function codeIn(node) {
    if (ts.isCallExpression(node)) {
        const { arguments: args, expression: callee } = node;
        const isLogCall =
            LOG_METHODS.includes(nameOf(callee)) &&
            (/log(ger)?\??\.\w+$/i.test(callee.getText().replaceAll(/\s/g, '')) ||
                (/^'(info|warn|error)'$/.test(args[0]?.getText()) && args.length > 2));

        return isLogCall || nameOf(callee) === 'withCode' ? (args[1] ?? args[0]) : undefined;
    }
    if (ts.isBinaryExpression(node) && node.operatorToken.kind === ts.SyntaxKind.EqualsToken) {
        return nameOf(node.left) === 'code' ? node.right : undefined;
    }
    if (nameOf(node) !== 'code') {
        return undefined;
    }
    if (ts.isShorthandPropertyAssignment(node)) {
        // `{ code, signal }` is how a process has ended.
        return node.parent.properties.some(property => nameOf(property) === 'signal')
            ? undefined
            : node.name;
    }
    return ts.isPropertyAssignment(node) || ts.isPropertyDeclaration(node)
        ? node.initializer
        : undefined;
}

/** The strings that an expression can be. A code that is only passed on is found where it is made. */
function valuesOf(node, nodes) {
    const follow = next => valuesOf(next, nodes);

    if (ts.isStringLiteralLike(node)) {
        return [node.text];
    }
    if (ts.isConditionalExpression(node)) {
        return [node.whenTrue, node.whenFalse].flatMap(follow);
    }
    if (ts.isTemplateExpression(node) && node.templateSpans.length === 1) {
        const [{ expression, literal: tail }] = node.templateSpans;
        const parts = follow(expression);

        return parts.length > 0
            ? parts.map(part => node.head.text + part + tail.text)
            : unreadable(node.getText());
    }
    if (ts.isPropertyAccessExpression(node) && nameOf(node) === 'code') {
        return [];
    }
    const name = ts.isSpreadElement(node) ? node.expression : node;
    const sources = ts.isIdentifier(name) && sourcesOf(name, nodes);

    return sources ? sources.flatMap(follow) : unreadable(node.parent.getText());
}

/** What a name stands for: the value of a constant, or the arguments for a parameter. */
function sourcesOf(name, nodes) {
    const isDeclaration = node => ts.isVariableDeclaration(node) || ts.isParameter(node);
    const scopeOf = node => (ts.isParameter(node) ? node.parent : node.parent.parent.parent);
    const [declaration] = nodes
        .filter(node => isDeclaration(node) && nameOf(node) === name.text)
        .filter(node => scopeOf(node).pos <= name.pos && name.end <= scopeOf(node).end)
        .toSorted((a, b) => scopeOf(b).pos - scopeOf(a).pos);

    if (!declaration || ts.isVariableDeclaration(declaration)) {
        const isConstant = declaration?.parent.flags & ts.NodeFlags.Const;

        return isConstant && declaration.initializer ? [declaration.initializer] : undefined;
    }
    const owner = declaration.parent;
    const ownerName = nameOf(owner) ?? nameOf(owner.parent.expression ?? owner.parent);
    const calls = nodes.filter(
        node => ownerName && ts.isCallExpression(node) && nameOf(node.expression) === ownerName,
    );

    if (
        ADDON_CALLBACK.test(ownerName) &&
        !ts.isFunctionDeclaration(owner) &&
        !ts.isMethodDeclaration(owner)
    ) {
        return [];
    }
    return calls.length > 0 && !ts.isCallExpression(owner.parent)
        ? calls.map(call => call.arguments[owner.parameters.indexOf(declaration)])
        : undefined;
}

/** Rust without comments and test modules. Only strings of one word keep their text, so brackets can be counted. */
function simplify(text) {
    return text
        .replace(RUST_TEXT, found => {
            if (found.startsWith('/')) {
                return '';
            }
            return /^"\w+"$/.test(found) ? found : '""';
        })
        .replace(/^#\[cfg\(test\)\]\s*mod \w+ \{[^]*?^\}/gm, '');
}

/** The items between the bracket at `start` and its partner, and the text after the partner. */
function listAt(text, start) {
    const items = [''];
    let index = start + 1;

    for (let depth = 1; index < text.length; index += 1) {
        depth += Number('([{'.includes(text[index])) - Number(')]}'.includes(text[index]));
        if (depth === 0) {
            break;
        }
        if (depth === 1 && text[index] === ',') {
            items.push('');
        } else {
            items[items.length - 1] += text[index];
        }
    }
    return { items: items.map(item => item.trim()).filter(Boolean), rest: text.slice(index + 1) };
}

/** The list that each match of `pattern` opens with its last character. */
function listsIn(text, pattern) {
    return [...text.matchAll(pattern)].map(match => ({
        name: match[1],
        ...listAt(text, match.index + match[0].length - 1),
    }));
}

function literal(item) {
    return /^"(\w+)"$/.exec(item)?.[1] ?? unreadable(item);
}

/** The codes of `Event::Log`, of each function with a parameter `code`, and of `(Level, code, text)`. */
function codesOfTransport(files) {
    const text = files.map(simplify).join('\n');
    const isCode = parameter => /^code: &('static )?str$/.test(parameter);
    const loggers = listsIn(text, /\bfn (\w+)\(/g)
        .map(({ items, name }) => ({
            name,
            parameters: items.filter(item => !item.endsWith('self')),
        }))
        .filter(({ parameters }) => parameters.some(isCode));
    const logCodes = text.split(/\bfn \w+/).flatMap(body => {
        const items = [
            ...loggers.flatMap(({ name, parameters }) =>
                listsIn(body, new RegExp(String.raw`\b${name}\(`, 'g'))
                    .filter(call => call.items.length === parameters.length)
                    .map(call => call.items[parameters.findIndex(isCode)]),
            ),
            ...listsIn(body, /\bEvent::Log\s*\{/g)
                .filter(({ rest }) => !/^\s*=/.test(rest))
                .map(event => event.items.find(item => /^code\b/.test(item)) ?? unreadable(body))
                .map(field => field.replace(/^code:\s*/, '')),
            ...listsIn(body, /(?<![\w!])\((?=\s*Level::)/g)
                .filter(tuple => tuple.items.length === 3)
                .map(tuple => tuple.items[1]),
        ];
        const passesOn = /\bcode: &|\blet \(\w+, code, \w+\) =\s*\w+\.describe\(/.test(body);

        return items.filter(item => !(passesOn && item === 'code')).map(literal);
    });

    return [...logCodes, ...(text.match(/(?<=")ERR_\w+(?=")/g) ?? [])];
}

/** The codes of the listener and the announcer: the arms of `NoticeCode::as_str`. */
function codesOfNotices(files) {
    const text = files.map(simplify).join('\n');
    const listAfter = pattern => (listsIn(text, pattern)[0] ?? unreadable(pattern.source)).items;

    return listAfter(/\bimpl NoticeCode \{[^]*?\bfn as_str\b[^]*?\bmatch self \{/g)
        .map(arm => arm.replace(/^[^]*?=>\s*/, ''))
        .flatMap(value =>
            value.startsWith('AuthError::CODES')
                ? listAfter(/\bimpl AuthError \{[^]*?\bconst CODES\b[^=]*=\s*\[/g)
                : value,
        )
        .map(literal);
}

module.exports = { codesOfScript, codesOfTransport, findCodes };
