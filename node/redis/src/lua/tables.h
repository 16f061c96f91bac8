/*
 * Frozen tables, which no script can change. A script changes a table by an assignment, by `rawset`
 * or through the library `table`, and each of these ways is checked here.
 */

/* The collector does not use this bit of `marked`. */
#define TABLE_FROZEN 0x80

#if defined(lvm_c) || defined(lbaselib_c) || defined(ltablib_c)
#include "ldebug.h"
#include "ltable.h"

static inline Table *table_writable(lua_State *L, Table *table) {
  if (table->marked & TABLE_FROZEN) luaG_runerror(L, "Attempt to modify a readonly table");
  return table;
}
#endif

#ifdef lvm_c
#define luaH_set(L, table, key) luaH_set(L, table_writable(L, table), key)

void table_freeze(Table *table) { table->marked |= TABLE_FROZEN; }

/* Whether a table may have keys outside of its array. */
int table_has_nodes(const Table *table) {
  return table->lsizenode > 0 || !ttisnil(gval(gnode(table, 0)));
}
#endif

/* The functions that scripts can reach write only to their first argument, and have checked its type. */

#ifdef lbaselib_c
#define lua_rawset(L, at) (table_writable(L, hvalue(L->base + (at) - 1)), lua_rawset(L, at))
#endif

#ifdef ltablib_c
#define lua_rawseti(L, at, n) (table_writable(L, hvalue(L->base + (at) - 1)), lua_rawseti(L, at, n))
#endif
