/*
 * Our changes to Lua 5.1. Every file of Lua includes this one as LUA_USER_H, after it has defined its
 * own name (ltable_c). So a macro here can replace a function or a macro in one file.
 */

#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* The internal headers need these types, which lua.h defines only after this file. */
typedef LUA_NUMBER lua_Number;
struct lua_Debug;
typedef void (*lua_Hook)(lua_State *, struct lua_Debug *);

#include "meter.h"
#include "numbers.h"
#include "tables.h"
