/*
 * Meters the work of a script, so that its time limit holds without a clock read for each call.
 *
 * Each instruction is a step of a few nanoseconds. One instruction or library function can take
 * minutes, so the loops in C that a script can prolong count steps too. After STEPS_PER_HOOK steps
 * the hook runs at the next place where Lua may raise an error. The pattern matcher has no such
 * place, and patterns.rs bounds it instead.
 */

#define STEPS_PER_HOOK (1 << 15)
#define COMPILER_STEPS_MAX (1 << 24)
/* LUA_HOOKCOUNT, which lua.h defines only later. */
#define COUNT_EVENT 3

/* The steps since the last meter_take, or since the compiler began. */
extern _Thread_local size_t meter_steps __attribute__((tls_model("initial-exec")));

/* Calls the hook, which takes the steps and raises an error if the time is up. */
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

size_t meter_take(void) {
  const size_t steps = meter_steps;
  meter_steps = 0;
  return steps;
}

void meter_hook(lua_State *L) {
  L->hookmask = 0;
  luaD_callhook(L, COUNT_EVENT, -1);
}

/* Calls and returns move each of their values. */
#undef setobjs2s
#define setobjs2s(L, to, from) { meter_add(1); setobj(L, to, from); }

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
#define lua_tonumber(L, at) (meter_check(L), lua_tonumber(L, at))
#endif

#ifdef lauxlib_c
#define lua_tointeger(L, at) (meter_check(L), lua_tointeger(L, at))
#endif

#ifdef lbaselib_c
#undef strtoul
#define strtoul(text, end, base) (meter_add(strlen(text)), strtoul(text, end, base))
#endif

#ifdef lmathlib_c
#define fmod(one, other) (meter_add(128), fmod(one, other))
#endif

#ifdef lstrlib_c
#define lua_pushinteger(L, number) (meter_add(1), lua_pushinteger(L, number))
#undef sprintf
#define sprintf(...) (meter_add(64), sprintf(__VA_ARGS__))

/*
 * The iterator of `gmatch` would repeat its last, vain search at each further call, but patterns.rs
 * counts that search once. So reading the position moves it past the end, until a match sets it.
 */
#define lua_tointeger(L, at) \
  ({ \
    const lua_Integer position = lua_tointeger(L, at); \
    lua_pushinteger(L, ls + 1); \
    lua_replace(L, at); \
    position; \
  })
#endif

/* A new closure searches the open upvalues for each of its own. */

#ifdef lfunc_c
#include "lstate.h"

#undef ngcotouv
#define ngcotouv(object) (meter_add(1), &(object)->uv)
#endif

/* Instructions, and the comparisons of strings. numbers.h counts their conversions. */

#ifdef lvm_c
#include "ldo.h"
#include "lopcodes.h"

/* Lua's own count of instructions is off, except to run the hook before the next one. */
static inline OpCode meter_opcode(lua_State *L, Instruction instruction) {
  if (__builtin_expect(++meter_steps > STEPS_PER_HOOK, 0)) {
    L->hookmask = 1 << COUNT_EVENT;
    L->hookcount = 1;
  }
  return GET_OPCODE(instruction);
}
#undef GET_OPCODE
#define GET_OPCODE(instruction) meter_opcode(L, instruction)
#define luaD_callhook(L, event, line) meter_hook(L)

/* `...` copies any number of values. */
static inline void meter_reserve(lua_State *L, int values) {
  meter_add(values);
  luaD_checkstack(L, values);
}
#undef luaD_checkstack
#define luaD_checkstack meter_reserve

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
