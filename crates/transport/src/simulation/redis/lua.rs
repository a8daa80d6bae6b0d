//! Implements EVAL with Lua 5.1, the version that Redis embeds.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use mlua::{Function, Lua, Value, Variadic};

use super::database::{Database, is_in_core_acl, is_write, number};
use super::{MAX_COMMAND_BYTES, encode};
use crate::client::resp::{Parser, Reply};

pub(super) struct Scripts {
    lua: Lua,
    compiled: RefCell<HashMap<Bytes, Function>>,
    /// Whether the script has written yet. After its first write, it may continue even if Redis is
    /// full.
    has_written: Rc<Cell<bool>>,
    /// A string to replace in every script, and its replacement.
    pub(super) change: Cell<Option<(&'static str, &'static str)>>,
}

impl Scripts {
    pub(super) fn new(database: Rc<RefCell<Database>>, has_core_acl: bool) -> Self {
        let lua = Lua::new();
        let has_written = Rc::new(Cell::new(false));
        let shared = Rc::clone(&has_written);
        let call = move |lua: &Lua, args: Variadic<Value>| {
            let request = Vec::from_iter(args.iter().map(to_argument));
            let mut database = database.borrow_mut();
            let reply = match shared.get() {
                _ if has_core_acl && !is_in_core_acl(&request) => {
                    Reply::Error("ERR the user can't run this command".into())
                }
                true => database.execute_even_if_full(&request),
                false => database.execute(&request),
            };
            shared.update(|has_written| has_written || is_write(&request[0]));
            to_lua(lua, reply)
        };
        let sha1hex = |_: &Lua, text: mlua::LuaString| {
            Ok(sha1_smol::Sha1::from(&*text.as_bytes())
                .digest()
                .to_string())
        };
        let allows = move |_: &Lua, args: Variadic<Value>| {
            Ok(!has_core_acl || is_in_core_acl(&Vec::from_iter(args.iter().map(to_argument))))
        };
        let functions = [
            ("acl_check_cmd", lua.create_function(allows).unwrap()),
            ("call", lua.create_function(call).unwrap()),
            ("sha1hex", lua.create_function(sha1hex).unwrap()),
        ];
        lua.globals()
            .set("redis", lua.create_table_from(functions).unwrap())
            .unwrap();
        // Unlike Redis's, this returns an error as userdata rather than a table.
        let pcall = "function redis.pcall(...) return (select(2, pcall(redis.call, ...))) end";
        lua.load(pcall).exec().unwrap();
        // Scripts only unpack what they've packed, so RESP can stand in for MessagePack.
        let pack = |lua: &Lua, value: Value| {
            let mut bytes = Vec::new();
            encode(&to_reply(value), &mut bytes);
            lua.create_string(bytes)
        };
        let unpack = |lua: &Lua, text: mlua::LuaString| {
            let reply = Parser::new(MAX_COMMAND_BYTES).take(&mut BytesMut::from(&*text.as_bytes()));
            to_lua(lua, reply.unwrap().unwrap())
        };
        let functions = [
            ("pack", lua.create_function(pack).unwrap()),
            ("unpack", lua.create_function(unpack).unwrap()),
        ];
        lua.globals()
            .set("cmsgpack", lua.create_table_from(functions).unwrap())
            .unwrap();
        Self {
            lua,
            compiled: RefCell::default(),
            has_written,
            change: Cell::new(None),
        }
    }

    /// Runs a request of the form `EVAL script numkeys key... arg...`.
    pub(super) fn evaluate(&self, request: &[Bytes]) -> Reply {
        let (keys, args) = request[3..].split_at(number(&request[2]) as usize);
        for (name, values) in [("KEYS", keys), ("ARGV", args)] {
            let strings = values
                .iter()
                .map(|value| self.lua.create_string(value).unwrap());
            self.lua
                .globals()
                .set(name, self.lua.create_sequence_from(strings).unwrap())
                .unwrap();
        }
        let mut compiled = self.compiled.borrow_mut();
        let compile = || {
            let (text, replacement) = self.change.get().unwrap_or_default();
            let code = String::from_utf8_lossy(&request[1]).replace(text, replacement);
            self.lua.load(code).into_function().unwrap()
        };
        let script = compiled.entry(request[1].clone()).or_insert_with(compile);
        self.has_written.set(false);
        match script.call(()) {
            Ok(value) => to_reply(value),
            Err(mlua::Error::CallbackError { cause, .. }) => Reply::Error(cause.to_string()),
            Err(error) => panic!("a script has failed: {error}"),
        }
    }
}

fn to_argument(value: &Value) -> Bytes {
    match value {
        Value::String(text) => Bytes::copy_from_slice(&text.as_bytes()),
        Value::Integer(number) => number.to_string().into(),
        Value::Number(number) => number.to_string().into(),
        other => panic!("a script has passed {other:?} to Redis"),
    }
}

fn to_lua(lua: &Lua, reply: Reply) -> mlua::Result<Value> {
    Ok(match reply {
        Reply::Nil => Value::Boolean(false),
        Reply::Integer(number) => Value::Number(number as f64),
        Reply::String(text) => Value::String(lua.create_string(text)?),
        Reply::Array(items) => {
            let values = items.into_iter().map(|item| to_lua(lua, item));
            Value::Table(lua.create_sequence_from(values.collect::<mlua::Result<Vec<_>>>()?)?)
        }
        Reply::TooLarge(_) => unreachable!("only the parser makes this"),
        Reply::Error(error) => return Err(mlua::Error::external(error)),
    })
}

fn to_reply(value: Value) -> Reply {
    match value {
        Value::Boolean(true) => Reply::Integer(1),
        Value::Integer(number) => Reply::Integer(number),
        Value::Number(number) => Reply::Integer(number as i64),
        Value::String(_) => Reply::String(to_argument(&value)),
        Value::Table(table) => match table.get("err").unwrap() {
            Some(error) => Reply::Error(error),
            None => Reply::Array(
                table
                    .sequence_values()
                    .map(|item| to_reply(item.unwrap()))
                    .collect(),
            ),
        },
        _ => Reply::Nil,
    }
}
