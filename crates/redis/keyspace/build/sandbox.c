/* Replaces Lua's library `os`. Opening it turns a state into a sandbox, in which all of patches.rs applies. */

#include <stdint.h>
#include <string.h>

#define LUA_CORE

#include "lua.h"
#include "lauxlib.h"
#include "lualib.h"
#include "ldo.h"
#include "lgc.h"
#include "lstate.h"
#include "ltable.h"

#include "sandbox.h"

void sandbox_charge(lua_State *L, size_t instructions) {
  if (is_sandbox(L) && L->hookcount > 0)
    L->hookcount = instructions < (size_t)L->hookcount ? L->hookcount - (int)instructions : 1;
}

void sandbox_tick(lua_State *L) {
  if (is_sandbox(L) && (L->hookmask & LUA_MASKCOUNT) && --L->hookcount == 0) {
    L->hookcount = L->basehookcount;
    luaD_callhook(L, LUA_HOOKCOUNT, -1);
  }
}

static uint64_t mix(uint64_t hash, const char *bytes) {
  uint64_t word;
  memcpy(&word, bytes, sizeof word);
  hash = (hash ^ word) * UINT64_C(0x9e3779b97f4a7c15);
  return hash ^ hash >> 32;
}

unsigned int sandbox_hash(lua_State *L, const char *text, size_t length) {
  uint64_t hash = length;
  size_t at;
  sandbox_charge(L, length / BYTES_PER_INSTRUCTION);
  for (at = 0; at + 8 < length; at += 8)
    hash = mix(hash, text + at);
  return (unsigned int)(mix(hash, text + length - 8) * UINT64_C(0x9e3779b97f4a7c15) >> 32);
}

static Table *first_table(lua_State *L) {
  luaL_checktype(L, 1, LUA_TTABLE);
  return hvalue(L->base);
}

/* freeze(table) makes the table read-only, and returns it. */
static int freeze(lua_State *L) {
  first_table(L)->marked |= SANDBOX_BIT;
  lua_settop(L, 1);
  return 1;
}

/* assign(table, key, value) is `rawset` for a read-only table. */
static int assign(lua_State *L) {
  Table *table = first_table(L);
  TValue *slot;
  lua_settop(L, 3);
  slot = luaH_set(L, table, L->base + 1);
  setobj2t(L, slot, L->base + 2);
  luaC_barriert(L, table, L->base + 2);
  return 0;
}

LUALIB_API int luaopen_os(lua_State *L) {
  static const luaL_Reg functions[] = {{"assign", assign}, {"freeze", freeze}, {NULL, NULL}};
  G(L)->mainthread->marked |= SANDBOX_BIT;
  luaL_register(L, LUA_OSLIBNAME, functions);
  return 1;
}
