/*
 * Meters the work inside Lua's C code, so that the time limit of a script holds there too.
 *
 * Lua calls its hook only between instructions, but one instruction or library function can take
 * minutes. So the loops that a script can prolong count steps of a few nanoseconds. After
 * STEPS_PER_HOOK steps the hook runs at the next place where Lua may raise an error. The pattern
 * matcher has no such place, and patterns.rs bounds it instead.
 *
 * Every file of Lua includes this one as LUA_USER_H, after it has defined its own name (ltable_c).
 */

#include <stdint.h>
#include <stdlib.h>
#include <string.h>

/* The internal headers need these types, which lua.h defines only after this file. */
typedef LUA_NUMBER lua_Number;
struct lua_Debug;
typedef void (*lua_Hook)(lua_State *, struct lua_Debug *);

#define STEPS_PER_HOOK (1 << 15)
#define COMPILER_STEPS_MAX (1 << 24)

/* The steps since the meter last called the hook, or since the compiler began. */
extern _Thread_local size_t meter_steps __attribute__((tls_model("initial-exec")));

/* Calls the hook, which raises an error if the time is up. */
void meter_hook(lua_State *L);

static inline void meter_add(size_t steps) { meter_steps += steps; }

static inline void meter_check(lua_State *L) {
  meter_add(8);
  if (meter_steps > STEPS_PER_HOOK) meter_hook(L);
}

static inline uint64_t meter_mix(uint64_t bits) {
  bits *= 0x9e3779b97f4a7c15u;
  return bits ^ (bits >> 32);
}

#ifdef ldo_c
#include "ldo.h"

_Thread_local size_t meter_steps;

void meter_hook(lua_State *L) {
  const int count_event = 3; /* LUA_HOOKCOUNT */
  meter_steps = 0;
  luaD_callhook(L, count_event, -1);
}

/* This call precedes each compilation. */
#define luaZ_lookahead(source) (meter_steps = 0, luaZ_lookahead(source))
#endif

/* Libraries: each loop over elements, arguments or output makes one of these calls. */

#if defined(lbaselib_c) || defined(lstrlib_c) || defined(ltablib_c)
#define lua_next(L, table) (meter_check(L), lua_next(L, table))
#define lua_rawgeti(L, table, at) (meter_check(L), lua_rawgeti(L, table, at))
#define lua_tolstring(L, at, bytes) (meter_check(L), lua_tolstring(L, at, bytes))
#endif

#if defined(lauxlib_c) || defined(lstrlib_c)
#define lua_gettable(L, table) (meter_check(L), lua_gettable(L, table))
#define lua_pushlstring(L, text, bytes) (meter_check(L), lua_pushlstring(L, text, bytes))
#define lua_tointeger(L, at) (meter_check(L), lua_tointeger(L, at))
#define lua_tonumber(L, at) (meter_check(L), lua_tonumber(L, at))
#endif

/* Instructions, and the conversions and comparisons of strings. */

#ifdef lobject_c
#undef lua_str2number
#define lua_str2number(text, end) (meter_add(strlen(text)), strtod(text, end))
#endif

#ifdef lvm_c
#include "lopcodes.h"
#include "lstate.h"

/* After costly instructions, the hook runs before the next one. */
static inline OpCode meter_opcode(lua_State *L, Instruction instruction) {
  if (meter_steps > STEPS_PER_HOOK) {
    meter_steps = 0;
    L->hookcount = 1;
  }
  return GET_OPCODE(instruction);
}
#undef GET_OPCODE
#define GET_OPCODE(instruction) meter_opcode(L, instruction)

/* strcoll in the C locale, which a node never leaves. */
static inline int meter_compare(const char *one, const char *other) {
  size_t at = 0;
  while (one[at] != 0 && one[at] == other[at]) at++;
  meter_add(1 + at);
  return (unsigned char)one[at] - (unsigned char)other[at];
}
#define strcoll meter_compare
#endif

/* Tables: each slot that is tested and each link of a collision chain is a step. */

#ifdef ltable_c
#include "ltable.h"

#undef ttisnil
#define ttisnil(value) (meter_add(1), ttype(value) == LUA_TNIL)

static inline Node **meter_link(Node *node) {
  meter_add(1);
  return &gnext(node);
}
#undef gnext
#define gnext(node) (*meter_link(node))

/*
 * Lua hashes a number modulo the table's size minus one. So keys that were cheap to insert can all
 * collide when the table grows, and no hook can interrupt that. With a mask, they would have
 * collided before. Small tables keep Lua's hash, and so its order of `pairs`.
 */
static inline void meter_hash_number(const Table *table, unsigned *halves, const lua_Number *key) {
  uint64_t bits;
  memcpy(&bits, key, sizeof bits);
  if (sizenode(table) > 1024) bits = meter_mix(meter_mix(bits)) & (sizenode(table) - 1);
  memcpy(halves, &bits, sizeof bits);
}
#undef memcpy
#define memcpy(halves, key, bytes) meter_hash_number(t, halves, key)
#endif

/* Strings: from 32 bytes on, Lua hashes only a sample, so that similar URLs or keys all collide. */

#ifdef lstring_c
#include "lstring.h"

#undef rawgco2ts
#define rawgco2ts(object) (meter_add(1), &(object)->ts)

static TString *newlstr(lua_State *L, const char *text, size_t bytes, unsigned hash);
static TString *intern_short(lua_State *L, const char *text, size_t bytes);

/* Four independent lanes keep up with copying. The last block overlaps the one before it. */
static unsigned hash_long(const char *text, size_t bytes) {
  uint64_t lanes[4] = {0}, hash = bytes, word;
  for (size_t at = 0; at < bytes; at += 32) {
    const char *block = text + (at + 32 < bytes ? at : bytes - 32);
#pragma GCC unroll 4
    for (int lane = 0; lane < 4; lane++) {
      memcpy(&word, block + 8 * lane, 8);
      lanes[lane] = meter_mix(lanes[lane] ^ word);
    }
  }
  for (int lane = 0; lane < 4; lane++) hash = meter_mix(hash ^ lanes[lane]);
  return (unsigned)meter_mix(hash);
}

TString *luaS_newlstr(lua_State *L, const char *text, size_t bytes) {
  meter_add(16 + bytes / 8);
  if (bytes < 32) return intern_short(L, text, bytes);
  const unsigned hash = hash_long(text, bytes);
  for (GCObject *it = G(L)->strt.hash[lmod(hash, G(L)->strt.size)]; it; it = it->gch.next) {
    TString *known = rawgco2ts(it);
    if (known->tsv.hash != hash || known->tsv.len != bytes) continue;
    meter_add(bytes / 8);
    if (memcmp(getstr(known), text, bytes) != 0) continue;
    /* The collector must not sweep a string that is in use again. */
    if (isdead(G(L), it)) changewhite(it);
    return known;
  }
  return newlstr(L, text, bytes, hash);
}
#define luaS_newlstr intern_short
#endif

/* The compiler has a limit in steps, so that all nodes accept the same scripts. */

#ifdef lcode_c
#include "lopcodes.h"

/* Each `and`, `or`, `elseif` and `break` walks the list of the jumps before it. */
static inline int meter_jump(Instruction instruction) {
  meter_add(1);
  return GETARG_sBx(instruction);
}
#undef GETARG_sBx
#define GETARG_sBx meter_jump
#endif

#ifdef lparser_c
#include "llex.h"
#include "lparser.h"

static void meter_token(LexState *lexer) {
  luaX_next(lexer);
  /* A name is compared with the local variables of all enclosing functions. */
  if (lexer->t.token == TK_NAME) {
    for (FuncState *it = lexer->fs; it; it = it->prev) meter_add(1 + it->nactvar);
  }
  if (meter_steps > COMPILER_STEPS_MAX) {
    luaX_syntaxerror(lexer, "script too complex: split its longest condition or function");
  }
}
#define luaX_next meter_token
#endif
