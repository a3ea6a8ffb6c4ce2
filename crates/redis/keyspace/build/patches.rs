//! Our changes to Lua 5.1.5. `sandbox.h` defines the macros that they use.
//!
//! Old logs must replay with their old results, which depend on the order of table keys, the count
//! of instructions and the size of the heap. A change that affects one of these therefore applies
//! only if `is_sandbox(L)`.

/// The file, a text that occurs once in it, and its replacement, in which `$0` is the old text.
pub(crate) const PATCHES: &[(&str, &str, &str)] = &[
    // Hash all bytes of a string, so that similar strings do not collide (Redis pull request 9449).
    (
        "lstring.c",
        "for (l1=l; l1>=step; l1-=step)",
        "if (step > 1 && is_sandbox(L)) h = sandbox_hash(L, str, l); else $0",
    ),
    // CVE-2025-49844: the collector must see the chunk's name while the parser runs. The deterministic
    // executor stops the collector instead.
    (
        "lparser.c",
        "luaX_setinput(L, &lexstate, z, luaS_new(L, name));",
        "TString *source = luaS_new(L, name); \
         if (is_sandbox(L)) { setsvalue2s(L, L->top, source); incr_top(L); } \
         luaX_setinput(L, &lexstate, z, source);",
    ),
    ("lparser.c", "return funcstate.f;", "if (is_sandbox(L)) L->top--; $0"),
    // CVE-2025-46817: the size of the range that `unpack` is given must not overflow.
    (
        "lbaselib.c",
        "n = e - i + 1;",
        "n = (long long)e - i < LUAI_MAXCSTACK - lua_gettop(L) ? e - i + 1 : 0;",
    ),
    ("lbaselib.c", "while (i++ < e)", "while (i < e && ++i <= e)"),
    // CVE-2025-46819: the length of a long string's delimiter must not overflow when it is doubled.
    (
        "llex.c",
        "count++;",
        "if (++count > MAX_INT / 4) luaX_lexerror(ls, \"invalid long string delimiter\", 0);",
    ),
    // Lua does not verify bytecode, so treat it as source text, which never parses.
    ("ldo.c", "(c == LUA_SIGNATURE[0])", "($0 && !is_sandbox(L))"),
    // Read-only tables. They include the metatable of strings (CVE-2025-46818).
    ("lvm.c", "TValue *oldval = luaH_set(L, h, key);", "check_writable(L, h); $0"),
    ("lapi.c", "setobj2t(L, luaH_set(L, hvalue(t),", "check_writable(L, hvalue(t)); $0"),
    ("lapi.c", "setobj2t(L, luaH_setnum(L, hvalue(o),", "check_writable(L, hvalue(o)); $0"),
    ("lapi.c", "hvalue(obj)->metatable = mt;", "check_writable(L, hvalue(obj)); $0"),
    // mlua keeps a function's arguments on a stack, beside values of its own.
    (
        "lapi.c",
        "size > LUAI_MAXCSTACK || (L->top - L->base + size) > LUAI_MAXCSTACK",
        "size > stack_slots_max(L) || (L->top - L->base + size) > stack_slots_max(L)",
    ),
    // An instruction that scans a long string or an empty table makes the count hook fire earlier.
    (
        "lvm.c",
        "return l_strcmp(rawtsvalue(l), rawtsvalue(r)) < 0;",
        "return charge_string(L, l), l_strcmp(rawtsvalue(l), rawtsvalue(r)) < 0;",
    ),
    (
        "lvm.c",
        "return l_strcmp(rawtsvalue(l), rawtsvalue(r)) <= 0;",
        "return charge_string(L, l), l_strcmp(rawtsvalue(l), rawtsvalue(r)) <= 0;",
    ),
    ("lvm.c", "const TValue *b, *c;", "$0 charge_string(L, rb); charge_string(L, rc);"),
    ("lvm.h", "luaV_tonumber(o,n)", "(charge_string(L, o), $0)"),
    ("ltable.c", "if (!ttisnil(&t->array[i])) {  /* a non-nil", "charge_slot(L, i); $0"),
    ("ltable.c", "if (!ttisnil(gval(gnode(t, i)))) {", "charge_slot(L, i); $0"),
    // Each iteration of a loop in C counts as an instruction, and may call the count hook.
    ("llex.c", "ls->lastline = ls->linenumber;", "sandbox_tick(ls->L); $0"),
    ("lstrlib.c", "while (n-- > 0)", "while (sandbox_tick(L), n-- > 0)"),
    ("ltablib.c", "for (i=1; i <= n; i++)", "for (i=1; i <= n; i++, sandbox_tick(L))"),
    ("ltablib.c", "lua_pushvalue(L, -3);  /* key */", "sandbox_tick(L); $0"),
    ("ltablib.c", "i > pos; i--", "$0, sandbox_tick(L)"),
    ("ltablib.c", "pos<e; pos++", "$0, sandbox_tick(L)"),
    ("ltablib.c", "i < last; i++", "$0, sandbox_tick(L)"),
    ("ltablib.c", "if (!lua_isnil(L, 2)) {", "sandbox_tick(L); $0"),
];
