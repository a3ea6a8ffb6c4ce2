//! Tests scripts that are paused, stopped or reach a limit, and compares our pattern matcher with
//! Lua's own.

use quorate_contracts::Random;
use quorate_keyspace::{Bounds, RunningScript, ScriptEngine, ScriptLimits};

use crate::support::{Session, quote, read_reply};

const SPIN: &str = "local function spin() while true do end end";

/// Starts a script and pauses it `pauses` times, before which it must not end.
fn paused(session: &mut Session, code: &str, pauses: usize) -> RunningScript {
    let mut script = session.start_script(&[b"EVAL", code.as_bytes(), b"0"]).unwrap();
    let Session { engine, keyspace, events, .. } = session;
    for _ in 0..pauses {
        let output = script.resume(engine, keyspace, events, &mut || true);
        assert_eq!(output.map(|output| read_reply(&mut &output.reply[..])), None, "{code}");
    }
    script
}

#[test]
fn an_endless_script_can_be_paused_stopped_and_undone() {
    let mut session = Session::new();
    session.run("CONFIG SET notify-keyspace-events KEA");
    let digest = session.keyspace.digest();
    for code in [
        "spin()",
        "while true do redis.pcall('incr', 'n') end",
        "while true do pcall(spin) end",
        "while true do pcall(pcall, redis.call, 'ping') end",
        "while true do xpcall(spin, spin) end",
        "while true do xpcall(error, spin) end",
        "while true do coroutine.resume(coroutine.create(spin)) end",
        "while true do pcall(coroutine.wrap(function() pcall(spin) end)) end",
        "local function f(n) for i = 1, n > 0 and 9 or 0 do coroutine.wrap(f)(n - 1) end end f(50)",
        "while true do collectgarbage() end",
        "while true do loadstring(('a = 1 '):rep(500)) end",
        "table.sort({1, 2}, spin)",
        "string.gsub('a', '.', spin)",
        "load(spin)",
        "string.find(('a'):rep(100), ('a*'):rep(20) .. 'b')",
        "string.rep('', 2^31 - 1)",
        "table.insert({}, -2^31, 1)",
        "local t = {} t[1], t[2] = t, t return t",
        "local t = {} for i = 1, 9 do t[i] = t end cmsgpack.pack(t)",
        "cjson.encode_sparse_array(false, 0) cjson.encode({[2^40] = 1})",
    ] {
        let script = paused(&mut session, &format!("{SPIN} redis.call('incr', 'n') {code}"), 50);
        let Session { engine, keyspace, events, .. } = &mut session;
        assert!(!events.is_empty(), "{code}");
        let output = script.stop(engine, Some((keyspace, events)), "ERR Killed.");
        assert!(output.reply.starts_with(b"-ERR Killed. script: "), "{code}");
        assert!(output.effects.is_empty() && events.is_empty(), "{code}");
        assert_eq!(keyspace.digest(), digest, "{code}");
    }
    assert_eq!(session.eval("return redis.call('incr', 'n')"), "1");
}

/// Counts how often a script asks whether to pause during `work`.
fn questions(prepare: &str, work: &str) -> usize {
    let count = |work: &str| {
        let mut session = Session::new();
        let mut asked = 0;
        let mut script = paused(&mut session, &format!("{prepare} {work}"), 0);
        let Session { engine, keyspace, events, .. } = &mut session;
        let mut should_pause = || {
            asked += 1;
            false
        };
        let output = script.resume(engine, keyspace, events, &mut should_pause).unwrap();
        assert_eq!(output.reply, b"$-1\r\n", "{work}");
        asked
    };
    count(work) - count("")
}

#[test]
fn few_instructions_that_do_much_work_ask_whether_to_pause() {
    let prepare = "local big, t, x = ('0'):rep(1000):rep(200), {} for i = 1, 3e4 do t[i] = -i end";
    for work in [
        "table.sort(t)",
        "table.concat(t)",
        "table.remove(t, 1)",
        "table.foreachi(t, math.randomseed)",
        "cjson.decode(cjson.encode(t))",
        "for i = 1, 30 do x = big .. i end",
        "for i = 1, 30 do x = big < big end",
        "for i = 1, 30 do x = big + 1 end",
        "for i = 1, 30 do x = tonumber(big) end",
        "for i = 1, 30 do x = table.maxn(t) end",
    ] {
        assert!(questions(prepare, work) >= 20, "{work}");
    }
}

#[test]
fn a_paused_script_does_not_disturb_another_and_can_be_dropped() {
    let mut session = Session::new();
    let endless = paused(&mut session, &format!("{SPIN} pcall(spin)"), 3);
    assert_eq!(session.eval("return 1"), "1");
    drop(endless);
    drop(paused(&mut session, "return 2", 0));
    assert_eq!(session.eval("return 3"), "3");
}

#[test]
fn a_script_that_exceeds_a_limit_is_undone() {
    let mut session = Session::new();
    session.limits = ScriptLimits { heap_bytes: 4 << 20, effects_bytes: 50_000, reply_bytes: 9000 };
    session.run("SETRANGE big 7000 x");
    session.keyspace.set_bounds(Bounds { memory_bytes: 8 << 20, ..Bounds::default() });
    let digest = session.keyspace.digest();
    let heap = "memory exceeded 4194304";
    let output = "50000";
    for (code, limit) in [
        ("local t = {} for i = 1, 1e9 do t[i] = big .. i end", heap),
        ("big:rep(1000)", heap),
        ("cjson.encode(many)", heap),
        ("cmsgpack.pack(many)", heap),
        ("redis.call('del', unpack(many))", heap),
        ("redis.log(0, unpack(many))", heap),
        ("big:gsub('.', big)", heap),
        ("big:find(big:rep(30) .. '.')", heap),
        ("struct.size(('b'):rep(2e5))", heap),
        ("while true do redis.call('set', 'k', big) end", output),
        ("return many", output),
        ("redis.call('mget', 'big', 'big')", "reply would exceed 9000"),
        ("redis.call('setrange', 'k', 2^25, 'x')", "1.25 times maxmemory"),
    ] {
        let reply = session.eval(&format!(
            "local big, many = ('x'):rep(7000), {{}} for i = 1, 1000 do many[i] = big end
                redis.call('incr', 'n') return select(2, pcall(function() {code} end))"
        ));
        assert!(reply.contains("stopped and undone") && reply.contains(limit), "{code}: {reply}");
        assert_eq!(session.keyspace.digest(), digest, "{code}");
    }
}

#[test]
fn replaced_data_counts_towards_a_limit_and_deleted_data_does_not() {
    let mut session = Session::new();
    session.limits = ScriptLimits { heap_bytes: 1 << 20, effects_bytes: 1000, reply_bytes: 1000 };
    session.run("SETRANGE huge 2000000 x");
    let reply = session.eval("redis.call('del', 'huge') redis.call('setrange', 'k', 2e6, 1)");
    assert!(reply.contains("replaced exceeded 1048576"), "{reply}");
    assert_eq!(session.eval("return redis.call('del', 'huge', 'k')"), "1");
}

#[test]
fn garbage_and_replies_do_not_count_towards_the_memory_limit() {
    let mut session = Session::new();
    session.limits.heap_bytes = 4 << 20;
    session.run("SETRANGE big 100000 x");
    let code = "local kept = {} for i = 1, 25 do kept[i] = redis.call('get', 'big') .. i end
        for i = 1, 300 do local garbage = redis.call('get', 'big') .. -i end return #kept";
    assert_eq!(session.eval(code), "25");
    for number in 0..3000 {
        assert_eq!(session.eval(&format!("return #'{number:02000}'")), "2000");
    }
}

#[test]
fn scripts_that_redis_runs_are_not_stopped() {
    let mut session = Session::new();
    session.run("CONFIG SET script-max-steps 10000");
    for (code, expected) in [
        ("local s = '' for i = 1, 2000 do s = s .. ('x'):rep(100) end return #s", "200000"),
        (
            "local t, n = {}, 0 for i = 1, 3000 do t['k' .. i] = i end
            while next(t) do t[next(t)] = nil n = n + 1 end return n",
            "3000",
        ),
        ("return #cjson.encode(cjson.decode(('['):rep(1000) .. (']'):rep(1000)))", "2000"),
        (
            "return #cjson.encode(cjson.decode(('{\"a\":'):rep(1000) .. 1 .. ('}'):rep(1000)))",
            "6001",
        ),
        (
            "local t = {} for i = 1, 7999 do t[i] = 'k' .. i end return #redis.call('mget', unpack(t))",
            "7999",
        ),
        ("local n = 0 for _ in pairs({[{}] = 1, [type] = 2}) do n = n + 1 end return n", "2"),
        ("return #('a'):rep(1e5):match(('a?'):rep(1e5))", "100000"),
    ] {
        assert_eq!(session.eval(code), expected, "{code}");
    }
}

#[test]
fn deep_and_wide_values_do_not_overflow_a_stack() {
    const DEEP: &str = "local function deep(n, f) if n == 0 then return f() end
        return select(2, assert(pcall(deep, n - 1, f))) end";
    for (code, expected) in [
        ("local function f() redis.call('ping') f() end f()", "stack overflow"),
        ("local function f() table.sort({1, 2}, f) end f()", "stack overflow"),
        ("local t = {} t.t = t deep(180, function() cjson.encode(t) end)", "nesting (1001)"),
        ("deep(180, function() cjson.decode(('['):rep(5000)) end)", "too many nested"),
        ("return cmsgpack.unpack(('\\145'):rep(5000))", "Too many nested"),
        ("return cmsgpack.unpack(('\\160'):rep(9000))", "stack"),
        ("local t = {} t[1] = t return t", "reached lua stack limit"),
        ("return select(2, loadstring(('('):rep(5000)))", "too many syntax levels"),
        ("return unpack({}, 1, 8000)", "too many results"),
        ("return unpack({}, -2^31, 2^31 - 1)", "too many results"),
        ("return select('#', unpack({}, 2^31 - 2, 2^31 - 1)) .. ' results'", "2 results"),
    ] {
        let reply = Session::new().eval(&format!("{DEEP} {code}"));
        assert!(reply.contains(expected), "{code}: {reply}");
    }
}

/// Keys that collide share a chain of nodes, which Lua fills in the order of their insertion.
#[test]
fn strings_that_differ_in_one_byte_have_different_hashes() {
    let code = "local t, ascending, last = {}, 0, 0
        for i = 1, 200 do t[('x'):rep(500) .. string.char(i) .. ('x'):rep(499)] = i end
        for _, i in pairs(t) do
            ascending, last = ascending + (math.abs(i - last) == 1 and 1 or 0), i
        end
        return ascending";
    assert!(Session::new().eval(code).parse::<u32>().unwrap() < 50);
}

#[test]
fn the_collector_may_run_while_a_chunk_is_parsed() {
    let code = "local text = ('do local a = {1, \"b\"} end '):rep(300) .. 'error(\"end\")'
        for i = 1, 100 do
            local _, message = pcall(loadstring(text, '=chunk' .. i))
            assert(message == 'chunk' .. i .. ':1: end', message)
        end
        return 1";
    assert_eq!(Session::new().eval(code), "1");
}

#[test]
fn the_clock_is_the_engines_stopwatch() {
    let mut session = Session::new();
    session.engine = ScriptEngine::new(|| 2_500_000);
    assert_eq!(session.eval("return tostring(os.clock())"), quote(b"2.5"));
}

#[test]
fn a_read_only_script_sees_no_expired_key_and_changes_nothing() {
    let mut session = Session::new();
    session.run("SET k v PX 1");
    session.caller.now_ms += 2;
    let digest = session.keyspace.digest();
    let code = b"#!lua flags=no-writes\nreturn {redis.call('get', 'k'), redis.call('keys', '*')}";
    let mut script = session.start_script(&[b"EVAL", code, b"0"]).unwrap();
    assert_eq!(script.uncached_text(), Some(&code[..]));
    let output = script.resume_read_only(&mut session.engine, &session.keyspace, &mut || false);
    assert_eq!(read_reply(&mut &output.unwrap().reply[..]), "[(nil), []]");
    assert_eq!(session.keyspace.digest(), digest);
}

#[test]
fn only_changes_are_effects() {
    let mut session = Session::new();
    session.run("SET k v");
    let code = "redis.call('get', 'k') redis.call('del', 'none') redis.call('lpop', 'none')
        redis.call('select', 1) redis.pcall('set', 'k', 'v', 'xx')";
    session.eval(code);
    assert!(!session.effects.is_empty(), "the text is cached");
    session.eval(code);
    assert_eq!(session.effects, b"");
}

#[test]
fn effects_of_version_1_apply_and_damaged_ones_are_refused() {
    let effects = b"\x01\0\0\0\0\0\0\0\x07\0\0\0\x07default\
        \x01\x00\0\0\0\x03\0\0\0\x03set\0\0\0\x01k\0\0\0\x01v\
        \x02\x00\0\0\0\x01k\x03\x00\0\0\0\x01m\x04\x00\0\0\0\x01k\x05\0\0\0\x08return 1";
    let mut session = Session::new();
    let Session { keyspace, caller, events, .. } = &mut session;
    keyspace.apply_effects(effects, caller.now_ms, events).unwrap();
    for damaged in [&effects[..effects.len() - 1], &effects[1..], b"\x02"] {
        assert!(keyspace.apply_effects(damaged, caller.now_ms, events).is_err());
    }
    assert_eq!(session.run("GET k"), quote(b"v"));
    assert_eq!(session.run("EVALSHA e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0"), "1");
}

#[test]
fn an_error_without_a_message_is_reported_as_unknown() {
    assert!(Session::new().eval("error({})").starts_with("(error) ERR unknown error"));
}

fn library(name: &str, body: &str) -> Vec<Vec<u8>> {
    vec!["FUNCTION".into(), "LOAD".into(), format!("#!lua name={name}\n{body}").into()]
}

#[test]
fn loading_a_library_takes_bounded_memory() {
    let mut session = Session::new();
    session.keyspace.set_bounds(Bounds { memory_bytes: 16 << 20, ..Bounds::default() });
    let described = "local text = ('x'):rep(1e5) for i = 1, 1000 do redis.register_function{
        function_name = 'f' .. i, callback = function() end, description = text} end";
    let doubled = "local text = 'x' for i = 1, 26 do text = text .. text end";
    assert!(session.call(&library("a", described)).contains("would exceed 1048576 bytes"));
    assert!(session.call(&library("a", doubled)).contains("more than 33554432 bytes"));
}

#[test]
fn the_cache_evicts_only_scripts_from_eval() {
    let mut session = Session::new();
    let pinned = session.run("SCRIPT LOAD return");
    let oldest = session.eval("return redis.sha1hex('--0')");
    (0..=10_000).for_each(|number| drop(session.eval(&format!("--{number}"))));
    assert_eq!(session.run(&format!("SCRIPT EXISTS {pinned} {oldest}")), "[1, 0]");
    assert_eq!(session.keyspace.stats().cached_scripts, 10_001);
}

fn text_of(random: &mut Random, pieces: &str, count_max: u64) -> String {
    let pieces: Vec<_> = pieces.split(' ').collect();
    (0..random.between(0, count_max))
        .map(|_| pieces[random.below(pieces.len() as u64) as usize])
        .collect()
}

#[test]
fn patterns_match_as_in_stock_lua() {
    const ITEMS: &str = "a b . a* b+ .- a? .* %d %A+ [ab]- [^a] []a-c%d]* () (a*) (.) ((a)b?) (.)%1 %b() %f[%a] %( ^ $";
    const USES: &str = "local text, pattern, from = unpack(ARGV)
        local out = {}
        local function note(...) out[#out + 1] = table.concat({...}, ',') return #out % 2 == 0 and #out end
        note(text:find(pattern, from)) note(text:find(pattern, from, true)) note(text:match(pattern, from))
        note(text:gsub(pattern, '<%0%1%%>')) note(text:gsub(pattern, note)) note(text:gsub(pattern, {a = 1}, 2))
        for a, b in text:gmatch(pattern) do note(a, b) end
        return table.concat(out, ' ')";
    let libraries = mlua::StdLib::STRING | mlua::StdLib::TABLE;
    let mut session = Session::new();
    let stock = mlua::Lua::new_with(libraries, Default::default()).unwrap();
    for seed in 0..2000 {
        let random = &mut Random::new(seed);
        let args = [
            text_of(random, "a a b 1 ( )", 8),
            text_of(random, ITEMS, 4),
            (random.below(12) as i64 - 6).to_string(),
        ];
        stock.globals().set("ARGV", args.clone()).unwrap();
        let expected: String = stock.load(USES).eval().unwrap();
        let found = session.call(&["EVAL", USES, "0", &args[0], &args[1], &args[2]].map(Vec::from));
        assert_eq!(found, quote(expected.as_bytes()), "seed {seed}: {args:?}");
    }
}

#[test]
fn library_parsers_do_not_crash_on_random_input() {
    const PIECES: &str = "[ ] { } \" \\ \\u d83d : , 1 - e null % ( ) %b %f ^ c0 i 9 ! s \u{0} \u{91} \u{701} \u{3c1}";
    const USES: &str = "local a, b = unpack(ARGV)
        pcall(string.gsub, a, b, a) pcall(struct.unpack, a, b) pcall(struct.pack, a, 1, b) pcall(cmsgpack.unpack, a)
        local ok, value = pcall(cjson.decode, a)
        return not ok or cjson.encode(cmsgpack.unpack(cmsgpack.pack(value))) == cjson.encode(value)";
    let mut session = Session::new();
    for seed in 0..2000 {
        let random = &mut Random::new(seed);
        let a = text_of(random, PIECES, 5);
        let b = text_of(random, PIECES, 5);
        assert_eq!(
            session.call(&["EVAL", USES, "0", &a, &b].map(Vec::from)),
            "1",
            "seed {seed}: {a:?} {b:?}"
        );
    }
}
