//! The model's keyspace, and the commands that read and modify it.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;

use crate::client::resp::Reply;

/// The commands allowed by the ACL that @imqueue publishes for core.
const CORE_ACL: &str = "LPUSH BRPOP BLMOVE LMOVE LLEN DEL EXISTS SET SETNX ZADD ZRANGEBYSCORE ZREMRANGEBYSCORE \
    EVALSHA EVAL PUBLISH SUBSCRIBE UNSUBSCRIBE PSUBSCRIBE SCAN INFO QUIT";

/// Roughly what `MEMORY USAGE` adds to a short list's contents.
const LIST_OVERHEAD: usize = 50;

/// An error reply.
type Rejection = &'static str;

const WRONG_TYPE: Rejection = "WRONGTYPE Operation against a key holding the wrong kind of value";

#[derive(Clone, Debug)]
pub(in crate::simulation) enum Value {
    /// The deque's front is the list's left end.
    List(VecDeque<Bytes>),
    /// The score of each member.
    SortedSet(BTreeMap<Bytes, f64>),
    Hash(BTreeMap<Bytes, Bytes>),
    String {
        bytes: Bytes,
        expires_at: Duration,
    },
}

#[derive(Clone, Default)]
pub(in crate::simulation) struct Database {
    keys: BTreeMap<Bytes, Value>,
    /// The lists that have a TTL, and when they expire.
    list_expiries: BTreeMap<Bytes, Duration>,
    /// Whether the server has reached `maxmemory`.
    pub(in crate::simulation) is_full: bool,
    /// The current time, used to expire keys.
    pub(super) now: Duration,
}

impl Database {
    /// Returns the key and length of every list and sorted set that has no TTL.
    pub(in crate::simulation) fn collections(&self) -> Vec<(String, usize)> {
        let lengths = self
            .keys
            .iter()
            .filter(|(key, value)| {
                !matches!(value, Value::Hash(_)) && !self.list_expiries.contains_key(*key)
            })
            .filter_map(|(key, value)| Some((key, length(value)?)));
        lengths
            .map(|(key, length)| (String::from_utf8_lossy(key).into_owned(), length))
            .collect()
    }

    pub(in crate::simulation) fn count_keys(&self, pattern: &str) -> usize {
        self.keys
            .keys()
            .filter(|key| is_match(pattern.as_bytes(), key))
            .count()
    }

    pub(in crate::simulation) fn remove(&mut self, key: &[u8]) -> Option<Value> {
        let value = self.has(key).then(|| self.keys.remove(key)).flatten();
        self.list_expiries.remove(key);
        value
    }

    pub(super) fn elements(&self, is_wanted: impl Fn(&[u8]) -> bool) -> Vec<Bytes> {
        let lists = self.keys.iter().filter_map(|(key, value)| match value {
            Value::List(list) if is_wanted(key) && self.has(key) => Some(list),
            _ => None,
        });
        lists.flatten().cloned().collect()
    }

    pub(super) fn members(&self, is_wanted: impl Fn(&[u8]) -> bool) -> Vec<Bytes> {
        let sets = self.keys.iter().filter_map(|(key, value)| match value {
            Value::SortedSet(set) if is_wanted(key) => Some(set.keys()),
            _ => None,
        });
        sets.flatten().cloned().collect()
    }

    pub(super) fn has(&self, key: &[u8]) -> bool {
        match self.keys.get(key) {
            Some(Value::String { expires_at, .. }) => *expires_at > self.now,
            value => value.is_some() && self.list_expiries.get(key).is_none_or(|at| *at > self.now),
        }
    }

    /// Executes a command. A blocking pop returns nil here instead of blocking.
    pub(in crate::simulation) fn execute(&mut self, request: &[Bytes]) -> Reply {
        if self.is_full && may_add_data(&request[0]) {
            return Reply::Error("OOM command not allowed when used memory > 'maxmemory'.".into());
        }
        self.execute_even_if_full(request)
    }

    pub(super) fn execute_even_if_full(&mut self, request: &[Bytes]) -> Reply {
        let reply = self.apply(&request[0], &request[1..]);
        // Redis deletes lists, sets and hashes when they become empty.
        for key in request.iter().skip(1).take(2) {
            if self.keys.get(key).and_then(length) == Some(0) {
                self.remove(key);
            }
        }
        reply.unwrap_or_else(|rejection| Reply::Error(rejection.into()))
    }

    fn apply(&mut self, name: &[u8], args: &[Bytes]) -> Result<Reply, Rejection> {
        let key = &args[0];
        let count = |count: usize| Reply::Integer(count as i64);
        let element = |element: Option<Bytes>| element.map_or(Reply::Nil, Reply::String);
        Ok(match name {
            b"DEL" => count(args.iter().filter(|key| self.remove(key).is_some()).count()),
            b"EXISTS" => count(args.iter().filter(|key| self.has(key)).count()),
            b"SCAN" => {
                let keys = self
                    .keys
                    .keys()
                    .filter(|key| self.has(key) && is_match(&args[2], key));
                Reply::Array(vec![bulk_string("0"), bulk_strings(keys.cloned())])
            }
            b"SET" => self.set(key, &args[1], &args[2..])?,
            b"LLEN" => count(self.list(key)?.len()),
            b"LPUSH" | b"RPUSH" => {
                let list = self.list(key)?;
                args[1..]
                    .iter()
                    .for_each(|element| push(list, name != b"RPUSH", element.clone()));
                count(list.len())
            }
            b"RPOP" => match (self.list(key)?, args.get(1)) {
                (list, Some(limit)) if !list.is_empty() => {
                    bulk_strings((0..number(limit) as usize).map_while(|_| list.pop_back()))
                }
                (list, _) => element(list.pop_back()),
            },
            b"BRPOP" => self
                .list(key)?
                .pop_back()
                .map_or(Reply::Nil, |popped| bulk_strings([key.clone(), popped])),
            b"LMOVE" | b"BLMOVE" if self.list(key)?.is_empty() => Reply::Nil,
            b"LMOVE" | b"BLMOVE" => {
                self.list(&args[1])?;
                let source = self.list(key)?;
                let moved = if args[2] == "LEFT" {
                    source.pop_front()
                } else {
                    source.pop_back()
                };
                let target = self.list(&args[1])?;
                moved
                    .iter()
                    .for_each(|moved| push(target, args[3] == "LEFT", moved.clone()));
                element(moved)
            }
            b"LPOS" => position(self.list(key)?, &args[1], &args[2..]).map_or(Reply::Nil, count),
            b"LREM" => {
                assert_eq!(args[1], "1", "the model only removes the first match");
                let list = self.list(key)?;
                let index = list.iter().position(|element| *element == args[2]);
                count(index.and_then(|index| list.remove(index)).iter().len())
            }
            b"LTRIM" => {
                let list = self.list(key)?;
                *list = range(list, &args[1], &args[2]);
                ok()
            }
            b"COPY" => {
                let value = self.keys.get(key).cloned();
                let value = value.filter(|_| self.has(key) && !self.has(&args[1]));
                let copy = value.map(|value| self.entry(&args[1], value));
                count(copy.iter().len())
            }
            b"MEMORY" if !self.has(&args[1]) => Reply::Nil,
            b"MEMORY" => {
                count(LIST_OVERHEAD + self.list(&args[1])?.iter().map(Bytes::len).sum::<usize>())
            }
            b"PEXPIRE" if !self.has(key) => count(0),
            b"PEXPIRE" => {
                let at = self.now + Duration::from_millis(number(&args[1]) as u64);
                match self.keys.get_mut(key) {
                    Some(Value::String { expires_at, .. }) => *expires_at = at,
                    _ => drop(self.list_expiries.insert(key.clone(), at)),
                }
                count(1)
            }
            b"LRANGE" => bulk_strings(range(self.list(key)?, &args[1], &args[2])),
            b"ZADD" => count(add_members(self.sorted_set(key)?, &args[1..])),
            b"ZSCORE" => self
                .sorted_set(key)?
                .get(&args[1])
                .map_or(Reply::Nil, |score| bulk_string(&score.to_string())),
            b"ZRANGEBYSCORE" => range_by_score(self.sorted_set(key)?, &args[1..]),
            b"ZREMRANGEBYSCORE" => {
                let scores = number(&args[1])..=number(&args[2]);
                let members = self.sorted_set(key)?;
                let before = members.len();
                members.retain(|_, score| !scores.contains(score));
                count(before - members.len())
            }
            b"HSET" => {
                let earlier = self.hash(key)?.insert(args[1].clone(), args[2].clone());
                count(earlier.is_none().into())
            }
            b"HDEL" => {
                let fields = self.hash(key)?;
                count(
                    args[1..]
                        .iter()
                        .filter_map(|field| fields.remove(field))
                        .count(),
                )
            }
            b"HLEN" => count(self.hash(key)?.len()),
            b"HSCAN" => {
                let pairs = self.hash(key)?.clone().into_iter();
                Reply::Array(vec![
                    bulk_string("0"),
                    bulk_strings(pairs.flat_map(<[_; 2]>::from)),
                ])
            }
            _ => panic!("the model of Redis lacks {}", name.escape_ascii()),
        })
    }

    /// Implements SET. The transport always passes `PX ms`, optionally followed by `NX`, `XX` or `GET`.
    fn set(&mut self, key: &Bytes, value: &Bytes, options: &[Bytes]) -> Result<Reply, Rejection> {
        let option = options.get(2).map_or(&[][..], |option| &option[..]);
        let reply = match (option, self.keys.get(key).filter(|_| self.has(key))) {
            (b"NX", Some(_)) | (b"XX", None) => return Ok(Reply::Nil),
            (b"GET", Some(Value::String { bytes, .. })) => Reply::String(bytes.clone()),
            (b"GET", Some(_)) => return Err(WRONG_TYPE),
            (b"GET", None) => Reply::Nil,
            _ => ok(),
        };
        let expires_at = self.now + Duration::from_millis(number(&options[1]) as u64);
        self.list_expiries.remove(key);
        self.keys.insert(
            key.clone(),
            Value::String {
                bytes: value.clone(),
                expires_at,
            },
        );
        Ok(reply)
    }

    /// Returns the list at `key`, creating an empty one if the key doesn't exist.
    fn list(&mut self, key: &Bytes) -> Result<&mut VecDeque<Bytes>, Rejection> {
        match self.entry(key, Value::List(VecDeque::new())) {
            Value::List(list) => Ok(list),
            _ => Err(WRONG_TYPE),
        }
    }

    fn sorted_set(&mut self, key: &Bytes) -> Result<&mut BTreeMap<Bytes, f64>, Rejection> {
        match self.entry(key, Value::SortedSet(BTreeMap::new())) {
            Value::SortedSet(members) => Ok(members),
            _ => Err(WRONG_TYPE),
        }
    }

    fn hash(&mut self, key: &Bytes) -> Result<&mut BTreeMap<Bytes, Bytes>, Rejection> {
        match self.entry(key, Value::Hash(BTreeMap::new())) {
            Value::Hash(fields) => Ok(fields),
            _ => Err(WRONG_TYPE),
        }
    }

    fn entry(&mut self, key: &Bytes, empty: Value) -> &mut Value {
        if !self.has(key) {
            self.list_expiries.remove(key);
            self.keys.insert(key.clone(), empty);
        }
        self.keys.get_mut(key).unwrap()
    }
}

pub(super) fn is_in_core_acl(request: &[Bytes]) -> bool {
    match &request[0][..] {
        b"CLIENT" => request[1] == "SETNAME" || request[1] == "LIST",
        name => CORE_ACL
            .split(' ')
            .any(|allowed| allowed.as_bytes() == name),
    }
}

/// Whether Redis rejects this command when it's out of memory.
pub(super) fn may_add_data(name: &[u8]) -> bool {
    matches!(
        name,
        b"LPUSH" | b"RPUSH" | b"LMOVE" | b"BLMOVE" | b"SET" | b"ZADD" | b"HSET" | b"COPY"
    )
}

pub(super) fn is_write(name: &[u8]) -> bool {
    may_add_data(name)
        || matches!(
            name,
            b"DEL"
                | b"HDEL"
                | b"LREM"
                | b"LTRIM"
                | b"PEXPIRE"
                | b"RPOP"
                | b"BRPOP"
                | b"ZREMRANGEBYSCORE"
        )
}

pub(super) fn ok() -> Reply {
    bulk_string("OK")
}

pub(super) fn bulk_string(text: &str) -> Reply {
    Reply::String(Bytes::copy_from_slice(text.as_bytes()))
}

pub(super) fn number(argument: &[u8]) -> f64 {
    str::from_utf8(argument).unwrap().parse().unwrap()
}

fn bulk_strings(items: impl IntoIterator<Item = Bytes>) -> Reply {
    Reply::Array(items.into_iter().map(Reply::String).collect())
}

fn length(value: &Value) -> Option<usize> {
    match value {
        Value::List(list) => Some(list.len()),
        Value::SortedSet(members) => Some(members.len()),
        Value::Hash(fields) => Some(fields.len()),
        Value::String { .. } => None,
    }
}

fn push(list: &mut VecDeque<Bytes>, is_left: bool, element: Bytes) {
    if is_left {
        list.push_front(element)
    } else {
        list.push_back(element)
    }
}

/// Implements LPOS with an optional `RANK -1`. `MAXLEN` is required, because the transport should
/// never search a whole list.
fn position(list: &VecDeque<Bytes>, element: &Bytes, options: &[Bytes]) -> Option<usize> {
    let [.., name, depth] = options else {
        panic!("LPOS has no MAXLEN");
    };
    let depth = number(depth) as usize;
    assert!(name == "MAXLEN" && depth > 0, "LPOS searches a whole list");
    let is_match = |index: &usize| list[*index] == element;
    match options[0] == "RANK" {
        true => (0..list.len()).rev().take(depth).find(is_match),
        false => (0..list.len()).take(depth).find(is_match),
    }
}

/// Implements LRANGE, where a negative index counts from the end.
fn range(list: &VecDeque<Bytes>, first: &[u8], last: &[u8]) -> VecDeque<Bytes> {
    let index = |argument| match number(argument) as i64 {
        index @ ..0 => index + list.len() as i64,
        index => index,
    };
    (index(first).max(0)..=index(last))
        .map_while(|index| list.get(index as usize).cloned())
        .collect()
}

/// Implements ZADD. Takes an optional `NX` or `XX` followed by score-member pairs, and returns the
/// number of new members.
fn add_members(members: &mut BTreeMap<Bytes, f64>, args: &[Bytes]) -> usize {
    let (condition, pairs) = args.split_at(args.len() % 2);
    let before = members.len();
    for pair in pairs.chunks(2) {
        let forbidden = if members.contains_key(&pair[1]) {
            "NX"
        } else {
            "XX"
        };
        if !condition.iter().any(|condition| condition == forbidden) {
            members.insert(pair[1].clone(), number(&pair[0]));
        }
    }
    members.len() - before
}

/// Implements `ZRANGEBYSCORE min max [WITHSCORES] [LIMIT 0 count]`.
fn range_by_score(members: &BTreeMap<Bytes, f64>, args: &[Bytes]) -> Reply {
    let scores = number(&args[0])..=number(&args[1]);
    let limit = args
        .iter()
        .position(|argument| argument == "LIMIT")
        .map(|at| number(&args[at + 2]) as usize);
    let has_scores = args.iter().any(|argument| argument == "WITHSCORES");
    let mut found = Vec::from_iter(members.iter().filter(|(_, score)| scores.contains(score)));
    // The sort is stable, so members with equal scores stay in lexicographic order.
    found.sort_by(|left, right| left.1.total_cmp(right.1));
    found.truncate(limit.unwrap_or(usize::MAX));
    let with_score = |(member, score): (&Bytes, &f64)| {
        [member.clone()]
            .into_iter()
            .chain(has_scores.then(|| score.to_string().into()))
    };
    bulk_strings(found.into_iter().flat_map(with_score))
}

/// Matches a key against a SCAN pattern. The simulation only needs the `*` wildcard.
fn is_match(pattern: &[u8], key: &[u8]) -> bool {
    match pattern.split_first() {
        None => key.is_empty(),
        Some((b'*', rest)) => (0..=key.len()).any(|skipped| is_match(rest, &key[skipped..])),
        Some((byte, rest)) => key.first() == Some(byte) && is_match(rest, &key[1..]),
    }
}
