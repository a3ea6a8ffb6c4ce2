/* What patches.rs adds to Lua's files. The layout of Lua's structures does not change. */

#ifndef QUORATE_SANDBOX_H
#define QUORATE_SANDBOX_H

#include <stddef.h>

struct lua_State;

/* Lua does not use this bit of `marked`. It marks a read-only table, and a sandbox's main thread. */
#define SANDBOX_BIT 0x80

#define is_sandbox(L) (G(L)->mainthread->marked & SANDBOX_BIT)

#define check_writable(L, table) \
  ((table)->marked & SANDBOX_BIT ? luaG_runerror(L, "Attempt to modify a readonly table") : (void)0)

/* This must stay below 10000, where the pseudo-indices begin. */
#define stack_slots_max(L) (is_sandbox(L) ? 9000 : LUAI_MAXCSTACK)

#define BYTES_PER_INSTRUCTION 64

#define charge_string(L, value) \
  (ttisstring(value) && tsvalue(value)->len >= BYTES_PER_INSTRUCTION \
     ? sandbox_charge(L, tsvalue(value)->len / BYTES_PER_INSTRUCTION) : (void)0)

#define charge_slot(L, index) ((index) % 1024 == 1023 ? sandbox_charge(L, 256) : (void)0)

/* Counts instructions. If that makes the count hook due, it runs before the next instruction. */
void sandbox_charge(struct lua_State *L, size_t instructions);

/* Counts one instruction, and calls the count hook if it is due. The hook may raise an error. */
void sandbox_tick(struct lua_State *L);

/* Hashes a string of at least 8 bytes. */
unsigned int sandbox_hash(struct lua_State *L, const char *text, size_t length);

#endif
