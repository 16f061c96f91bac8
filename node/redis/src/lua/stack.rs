//! A safe interface to Lua's C API. This file has all the unsafe code of scripts. A general
//! binding locks and protects each single operation. Without that, a loop of `bit.bxor` takes only 1.3
//! times Valkey's instructions.
//!
//! Lua raises an error by `longjmp`, which must not pass a Rust frame that has work left. So no method
//! here raises one. They run no metamethods, they assert the types and places that Lua assumes, and
//! the allocator refuses memory only to Lua code. A [`Native`] returns its error, and [`enter`] raises
//! it afterwards.

#![expect(unsafe_code, reason = "Lua's only fast interface is that of C")]

use std::alloc::{self, Layout};
use std::cell::Cell;
use std::ffi::{CStr, c_int, c_void};
use std::ptr::{self, NonNull};

use mlua_sys::{self as ffi, lua_State};

use super::execution::Execution;
use crate::abort::Abort;
use crate::call::Fault;

/// A Lua state with the libraries `base`, `table`, `string` and `math`.
#[derive(Debug)]
pub(super) struct Vm {
    state: NonNull<lua_State>,
    host: NonNull<Host>,
}

// SAFETY: the state and the host belong to the `Vm` alone, and only `&mut self` changes them.
unsafe impl Send for Vm {}
// SAFETY: as above.
unsafe impl Sync for Vm {}

/// The data of the allocator, through which callbacks also find their run.
#[derive(Default)]
struct Host {
    used_bytes: Cell<usize>,
    /// Whether Lua code is running, and may be refused memory.
    is_limited: Cell<bool>,
    /// Whether the present script has needed more than its memory.
    is_exhausted: Cell<bool>,
    /// The [`Execution`] that the innermost [`Stack::call`] has lent out.
    execution: Cell<Option<NonNull<c_void>>>,
}

/// The values of one call. Their places count from 1.
pub(super) struct Stack<'v> {
    state: *mut lua_State,
    host: &'v Host,
    top: Place,
    /// Lua has room for so many values.
    room: Place,
    /// During a traversal, the place of its key. No table changes meanwhile, and no value up to here.
    floor: Place,
}

pub(super) type Place = c_int;

#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Value<'a> {
    Nil,
    /// `cjson.null`.
    Null,
    Boolean(bool),
    Number(f64),
    String(&'a [u8]),
    Table,
    Function,
}

/// A function that scripts can call. Its arguments are on the stack.
pub(super) type Native = fn(&mut Stack<'_>, &mut Execution<'_, '_>) -> Result<Exit, Fault>;

/// The end of a [`Native`].
#[derive(Clone, Copy)]
pub(super) enum Exit {
    /// It returns so many values from the top.
    Return(Place),
    /// It raises the top value as an error.
    Raise,
    /// The function that it guards takes over the stack: see [`Stack::guard`].
    Guarded,
}

impl Vm {
    pub(super) fn new() -> Self {
        let host = NonNull::from(Box::leak(Box::<Host>::default()));
        // SAFETY: `drop` frees the host only after the state.
        let state = unsafe { ffi::lua_newstate(allocate, host.as_ptr().cast()) };
        let state = NonNull::new(state).expect("the allocator does not refuse Rust");
        let mut vm = Self { state, host };
        // SAFETY: the state is new, and the hook is valid for all of its life.
        unsafe { ffi::lua_sethook(state.as_ptr(), Some(hook), ffi::LUA_MASKCOUNT, 1) };
        let mut stack = vm.stack();
        // Lua needs this string outside of any protected call, where it must not be refused memory.
        stack.push_string(b"error in error handling");
        stack.keep(0);
        for open in [
            ffi::luaopen_base,
            ffi::luaopen_table,
            ffi::luaopen_string,
            ffi::luaopen_math,
        ] {
            // SAFETY: `grow` makes room for the function.
            unsafe { ffi::lua_pushcfunction(stack.grow(), open) };
            assert!(stack.call(1, None), "the libraries of Lua open");
            stack.resize(0);
        }
        vm
    }

    /// The empty stack, with the meter at 0.
    pub(super) fn stack(&mut self) -> Stack<'_> {
        let state = self.state.as_ptr();
        // SAFETY: `&mut self` shows that no call is running.
        let stack = unsafe {
            ffi::lua_settop(state, 0);
            meter_take();
            Stack::new(state)
        };
        stack.host.is_exhausted.set(false);
        stack
    }

    pub(super) fn used_bytes(&self) -> usize {
        // SAFETY: the host lives until `drop`.
        unsafe { self.host.as_ref() }.used_bytes.get()
    }
}

impl Drop for Vm {
    fn drop(&mut self) {
        // SAFETY: both were made in `new`, and no stack borrows them any more.
        unsafe {
            ffi::lua_close(self.state.as_ptr());
            drop(Box::from_raw(self.host.as_ptr()));
        }
    }
}

impl Stack<'_> {
    /// # Safety
    ///
    /// The state belongs to a [`Vm`], and no other `Stack` has its present call.
    #[inline]
    unsafe fn new(state: *mut lua_State) -> Self {
        let mut host = ptr::null_mut();
        // SAFETY: `Vm::new` has given the host to the allocator.
        let (host, top) = unsafe {
            ffi::lua_getallocf(state, &raw mut host);
            (&*host.cast::<Host>(), ffi::lua_gettop(state))
        };
        Self {
            state,
            host,
            top,
            room: top + ffi::LUA_MINSTACK,
            floor: 0,
        }
    }

    pub(super) const fn top(&self) -> Place {
        self.top
    }

    /// The value at a place; nil if there is none.
    #[inline]
    pub(super) fn get(&self, at: Place) -> Value<'_> {
        if !(1..=self.top).contains(&at) {
            return Value::Nil;
        }
        // SAFETY: the place has a value. A string stays there while `self` is borrowed.
        unsafe {
            match ffi::lua_type(self.state, at) {
                ffi::LUA_TNUMBER => Value::Number(ffi::lua_tonumber(self.state, at)),
                ffi::LUA_TSTRING => {
                    let mut len = 0;
                    let start = ffi::lua_tolstring(self.state, at, &raw mut len);
                    Value::String(std::slice::from_raw_parts(start.cast(), len))
                }
                ffi::LUA_TTABLE => Value::Table,
                ffi::LUA_TBOOLEAN => Value::Boolean(ffi::lua_toboolean(self.state, at) != 0),
                ffi::LUA_TNIL => Value::Nil,
                ffi::LUA_TLIGHTUSERDATA => Value::Null,
                _ => Value::Function,
            }
        }
    }

    /// The number at a place, or the one that a string there spells.
    #[inline]
    pub(super) fn number(&self, at: Place) -> Option<f64> {
        if !(1..=self.top).contains(&at) {
            return None;
        }
        // SAFETY: the place has a value, which these calls do not change.
        unsafe {
            let number = ffi::lua_tonumber(self.state, at);
            (number != 0.0 || ffi::lua_isnumber(self.state, at) != 0).then_some(number)
        }
    }

    /// The string at a place. A number there becomes a string first.
    pub(super) fn text(&mut self, at: Place) -> Option<&[u8]> {
        assert!(at > self.floor, "a traversal keeps its key");
        if at <= self.top {
            // SAFETY: the place has a value.
            unsafe { ffi::lua_tolstring(self.state, at, ptr::null_mut()) };
        }
        self.get(at).string()
    }

    /// The result of `#` for a table.
    pub(super) fn length(&self, table: Place) -> usize {
        // SAFETY: the place has a table.
        unsafe { ffi::lua_objlen(self.state, self.table(table)) }
    }

    /// If this is false, the table has no key that is a string.
    pub(super) fn may_have_fields(&self, table: Place) -> bool {
        // SAFETY: the pointer is that of a table.
        unsafe { table_has_nodes(ffi::lua_topointer(self.state, self.table(table))) != 0 }
    }

    /// Visits each key of a table, by its place. The value is at the next place.
    pub(super) fn for_each<E>(
        &mut self,
        table: Place,
        mut visit: impl FnMut(&mut Self, Place) -> Result<(), E>,
    ) -> Result<(), E> {
        let (table, key) = (self.table(table), self.push_nil());
        let (outer, mut done) = (std::mem::replace(&mut self.floor, key), Ok(()));
        // SAFETY: the top is nil or the last key, and the floor keeps both it and the table unchanged.
        while unsafe { ffi::lua_next(self.grow(), table) } != 0 {
            done = visit(self, key);
            if done.is_err() {
                break;
            }
            self.resize(key);
        }
        self.floor = outer;
        self.resize(key - 1);
        done
    }

    /// Drops the values above `top`, or adds a few nils to reach it.
    #[inline]
    pub(super) fn resize(&mut self, top: Place) {
        assert!(self.floor <= top && top <= self.room.max(self.top));
        // SAFETY: Lua has room up to there.
        unsafe { ffi::lua_settop(self.state, top) };
        self.top = top;
    }

    pub(super) fn push_nil(&mut self) -> Place {
        // SAFETY: `grow` makes room for the value.
        unsafe { ffi::lua_pushnil(self.grow()) };
        self.top
    }

    pub(super) fn push_null(&mut self) {
        // SAFETY: `grow` makes room for the value.
        unsafe { ffi::lua_pushlightuserdata(self.grow(), ptr::null_mut()) };
    }

    pub(super) fn push_boolean(&mut self, value: bool) {
        // SAFETY: `grow` makes room for the value.
        unsafe { ffi::lua_pushboolean(self.grow(), value.into()) };
    }

    #[inline]
    pub(super) fn push_number(&mut self, value: f64) {
        // SAFETY: `grow` makes room for the value.
        unsafe { ffi::lua_pushnumber(self.grow(), value) };
    }

    #[inline]
    pub(super) fn push_string(&mut self, bytes: &[u8]) {
        let start = if bytes.is_empty() {
            c"".as_ptr()
        } else {
            bytes.as_ptr().cast()
        };
        // SAFETY: `grow` makes room for the value, and Lua copies the bytes.
        unsafe { ffi::lua_pushlstring_(self.grow(), start, bytes.len()) };
    }

    /// Pushes a table with room for so many items and fields.
    #[inline]
    pub(super) fn push_table(&mut self, items: usize, fields: usize) -> Place {
        let [items, fields] = [items, fields].map(|it| it.min(PRESIZED_MAX) as c_int);
        // SAFETY: `grow` makes room for the value.
        unsafe { ffi::lua_createtable(self.grow(), items, fields) };
        self.top
    }

    pub(super) fn push_copy(&mut self, at: Place) -> Place {
        assert!((1..=self.top).contains(&at));
        // SAFETY: the place has a value, and `grow` makes room for the copy.
        unsafe { ffi::lua_pushvalue(self.grow(), at) };
        self.top
    }

    #[inline]
    pub(super) fn push_item(&mut self, table: Place, index: i32) -> Place {
        let table = self.table(table);
        // SAFETY: the place has a table, and `grow` makes room for the value.
        unsafe { ffi::lua_rawgeti_(self.grow(), table, index) };
        self.top
    }

    pub(super) fn push_field(&mut self, table: Place, name: &str) -> Place {
        let table = self.table(table);
        self.push_string(name.as_bytes());
        // SAFETY: the place has a table, and the value replaces the name.
        unsafe { ffi::lua_rawget_(self.state, table) };
        self.top
    }

    /// Pushes the value that [`Stack::keep`] has stored.
    pub(super) fn push_kept(&mut self, number: i32) {
        // SAFETY: the registry is a table, and `grow` makes room for the value.
        unsafe { ffi::lua_rawgeti_(self.grow(), ffi::LUA_REGISTRYINDEX, number) };
    }

    pub(super) fn push_globals(&mut self) -> Place {
        // SAFETY: `grow` makes room for the value.
        unsafe { ffi::lua_pushvalue(self.grow(), ffi::LUA_GLOBALSINDEX) };
        self.top
    }

    pub(super) fn push_native(&mut self, native: Native) {
        self.push_nil();
        self.guard(native);
    }

    /// Replaces the top value, a function of Lua's libraries, by a native that runs before it.
    /// That function must have no upvalues.
    pub(super) fn guard(&mut self, native: Native) {
        assert!(self.top > self.floor);
        // SAFETY: `grow` makes room for the pointer. The closure takes it and the top value.
        unsafe {
            assert!(ffi::lua_getupvalue(self.grow(), -1, 1).is_null());
            ffi::lua_pushlightuserdata(self.state, native as *mut c_void);
            ffi::lua_pushcclosure(self.state, enter, 2);
        }
        self.top -= 1;
    }

    /// Pushes the function with this source, or returns the error.
    pub(super) fn compile(&mut self, name: &CStr, source: &[u8]) -> Result<(), String> {
        // Lua does not check bytecode, but none begins with a space.
        let text = [b" ", source].concat();
        self.host.is_limited.set(true);
        // SAFETY: the call is protected, and `grow` makes room for its result.
        let status = unsafe {
            ffi::luaL_loadbuffer(self.grow(), text.as_ptr().cast(), text.len(), name.as_ptr())
        };
        self.host.is_limited.set(false);
        if status == 0 {
            return Ok(());
        }
        Err(String::from_utf8_lossy(self.text(self.top).unwrap_or_default()).into())
    }

    /// Moves the top value into a table.
    #[inline]
    pub(super) fn set_item(&mut self, table: Place, index: i32) {
        let table = self.table(table);
        // SAFETY: the place has a table, and `shrink` has found the value.
        unsafe { ffi::lua_rawseti_(self.shrink(1), table, index) };
    }

    /// Moves the two top values into a table: a string as the name, and its value.
    pub(super) fn set_field(&mut self, table: Place) {
        let table = self.table(table);
        assert!(self.has_type(self.top - 1, ffi::LUA_TSTRING));
        // SAFETY: the place has a table, and a string is a valid key.
        unsafe { ffi::lua_rawset(self.shrink(2), table) };
    }

    /// Makes the top value, a table, the metatable of another one.
    pub(super) fn set_metatable(&mut self, table: Place) {
        let (table, _) = (self.table(table), self.table(self.top));
        // SAFETY: both places have tables.
        unsafe { ffi::lua_setmetatable(self.shrink(1), table) };
    }

    /// Makes the top value, a table, the globals of the function at a place.
    pub(super) fn set_environment(&mut self, function: Place) {
        assert!(self.has_type(function, ffi::LUA_TFUNCTION));
        self.table(self.top);
        // SAFETY: the places have a function and a table.
        unsafe { ffi::lua_setfenv(self.shrink(1), function) };
    }

    /// Makes the top value, a table, the globals of the functions that are compiled from now on.
    pub(super) fn set_globals(&mut self) {
        self.table(self.top);
        // SAFETY: the top value is a table.
        unsafe { ffi::lua_replace(self.shrink(1), ffi::LUA_GLOBALSINDEX) };
    }

    /// Stores the top value under a number.
    pub(super) fn keep(&mut self, number: i32) {
        // SAFETY: the registry is a table, and `shrink` has found the value.
        unsafe { ffi::lua_rawseti_(self.shrink(1), ffi::LUA_REGISTRYINDEX, number) };
    }

    /// Moves the top value to a lower place, whose value it replaces.
    pub(super) fn replace(&mut self, at: Place) {
        assert!((1..self.top).contains(&at));
        // SAFETY: both places have values.
        unsafe { ffi::lua_replace(self.shrink(1), at) };
    }

    /// Moves the top value to a lower place, and the values from there on up by one.
    pub(super) fn insert(&mut self, at: Place) {
        assert!((1..=self.top).contains(&at));
        // SAFETY: both places have values.
        unsafe { ffi::lua_insert(self.shrink(0), at) };
    }

    /// Refuses all changes of a table by scripts: see `tables.h`.
    pub(super) fn freeze(&mut self, table: Place) {
        // SAFETY: the pointer is that of a table.
        unsafe { table_freeze(ffi::lua_topointer(self.state, self.table(table))) };
    }

    /// Calls the function at a place with all values above it. Its results replace them all, or its
    /// error if this returns false. Without a run, the function must call no native.
    pub(super) fn call(&mut self, at: Place, execution: Option<&mut Execution<'_, '_>>) -> bool {
        assert!((1..=self.top).contains(&at));
        let outer = self
            .host
            .execution
            .replace(execution.map(|it| NonNull::from(it).cast()));
        self.host.is_limited.set(true);
        // SAFETY: the call is protected, and the run stays borrowed until it has ended.
        let status = unsafe {
            let status = ffi::lua_pcall(self.shrink(0), self.top - at, ffi::LUA_MULTRET, 0);
            self.top = ffi::lua_gettop(self.state);
            status
        };
        self.host.is_limited.set(false);
        self.host.execution.set(outer);
        status == 0
    }

    /// Charges the run with some steps, and with those that Lua has counted. Fails if the run is
    /// over a limit, or was aborted before.
    #[inline]
    pub(super) fn spend(
        &self,
        execution: &mut Execution<'_, '_>,
        steps: usize,
    ) -> Result<(), Abort> {
        if let Some(abort) = &execution.abort {
            return Err(abort.clone());
        }
        if self.host.is_exhausted.get() {
            return Err(out_of_memory());
        }
        execution.view.budget.spend(steps + meter_take())
    }

    /// Counts the value that the caller pushes next, and makes room for it.
    #[inline]
    fn grow(&mut self) -> *mut lua_State {
        if self.top >= self.room {
            // SAFETY: the function does not raise errors.
            let has_room = unsafe { ffi::lua_checkstack(self.state, ffi::LUA_MINSTACK) };
            assert!(has_room != 0, "a native drops long lists before it nests");
            self.room = self.top + ffi::LUA_MINSTACK;
        }
        self.top += 1;
        self.state
    }

    /// Counts the values that the caller takes next for a change.
    #[inline]
    fn shrink(&mut self, count: Place) -> *mut lua_State {
        assert!(self.floor == 0 && self.top >= count);
        self.top -= count;
        self.state
    }

    /// The place, which must have a table.
    #[inline]
    fn table(&self, at: Place) -> Place {
        assert!(self.has_type(at, ffi::LUA_TTABLE));
        at
    }

    #[inline]
    fn has_type(&self, at: Place, kind: c_int) -> bool {
        // SAFETY: the place has a value.
        (1..=self.top).contains(&at) && unsafe { ffi::lua_type(self.state, at) } == kind
    }

    /// Turns the error of a native or of the hook into one of Lua.
    #[cold]
    fn fail(&mut self, fault: Fault, execution: &mut Execution<'_, '_>) -> Exit {
        self.resize(0);
        match fault {
            Fault::Error(text) => self.push_string(text.as_bytes()),
            Fault::Abort(abort) => {
                execution.abort = Some(abort);
                self.push_nil();
            }
        }
        Exit::Raise
    }
}

impl<'a> Value<'a> {
    pub(super) const fn string(self) -> Option<&'a [u8]> {
        match self {
            Self::String(bytes) => Some(bytes),
            _ => None,
        }
    }

    pub(super) const fn is_true(self) -> bool {
        !matches!(self, Self::Nil | Self::Boolean(false))
    }
}

#[cold]
pub(super) fn out_of_memory() -> Abort {
    Abort::limit(format_args!(
        "the script has reached its memory limit of {} MiB",
        MEMORY_BYTES_MAX >> 20
    ))
}

/// The C function of all natives. Its upvalues are the guarded function and the [`Native`].
unsafe extern "C-unwind" fn enter(state: *mut lua_State) -> c_int {
    // SAFETY: `Stack::guard` has set the upvalue, and `Stack::call` has lent out the run.
    let (mut stack, native, execution) = unsafe {
        let (stack, native) = (
            Stack::new(state),
            ffi::lua_touserdata(state, ffi::lua_upvalueindex(2)),
        );
        let execution = stack
            .host
            .execution
            .get()
            .expect("only scripts call natives");
        (
            stack,
            std::mem::transmute::<*mut c_void, Native>(native),
            execution.cast().as_mut(),
        )
    };
    stack.host.is_limited.set(false);
    let exit = match native(&mut stack, execution) {
        Ok(_) if stack.host.is_exhausted.get() => stack.fail(out_of_memory().into(), execution),
        Ok(exit) => exit,
        Err(fault) => stack.fail(fault, execution),
    };
    stack.host.is_limited.set(true);
    // SAFETY: the values are on the stack, and this frame has nothing left to drop.
    unsafe {
        match exit {
            Exit::Return(count) if (0..=stack.top).contains(&count) => count,
            Exit::Raise if stack.top > 0 => ffi::lua_error(state),
            Exit::Return(_) | Exit::Raise => unreachable!("a native pushes its results"),
            Exit::Guarded => {
                let guarded = ffi::lua_tocfunction(state, ffi::lua_upvalueindex(1));
                guarded.expect("the native is a guard")(state)
            }
        }
    }
}

/// The meter calls this after many steps.
unsafe extern "C-unwind" fn hook(state: *mut lua_State, _: *mut ffi::lua_Debug) {
    // SAFETY: the stack is only used to find the host.
    let stack = unsafe { Stack::new(state) };
    let Some(execution) = stack.host.execution.get() else {
        meter_take();
        return;
    };
    // SAFETY: `Stack::call` has lent out the run, and no native is using it.
    let execution = unsafe { execution.cast::<Execution<'_, '_>>().as_mut() };
    execution.abort = stack.spend(execution, 0).err();
    if execution.abort.is_some() {
        // SAFETY: a hook has room for values, and this frame has nothing left to drop.
        unsafe {
            ffi::lua_pushnil(state);
            ffi::lua_error(state)
        }
    }
}

unsafe extern "C" fn allocate(
    host: *mut c_void,
    block: *mut c_void,
    old_bytes: usize,
    bytes: usize,
) -> *mut c_void {
    // SAFETY: `Vm::new` has passed the host.
    let host = unsafe { &*host.cast::<Host>() };
    let used_bytes = (host.used_bytes.get() - old_bytes).saturating_add(bytes);
    if used_bytes > MEMORY_BYTES_MAX && bytes > old_bytes {
        host.is_exhausted.set(true);
        if host.is_limited.get() {
            return ptr::null_mut();
        }
    }
    host.used_bytes.set(used_bytes);
    // SAFETY: Lua passes the size that the block was allocated with, or 0 without a block. A new size
    // is within the limit, or is that of an object that Rust has asked for.
    unsafe {
        let layout = |bytes| Layout::from_size_align_unchecked(bytes, ALIGNMENT);
        let new = match (old_bytes, bytes) {
            (0, 0) => return ptr::null_mut(),
            (_, 0) => {
                alloc::dealloc(block.cast(), layout(old_bytes));
                return ptr::null_mut();
            }
            (0, _) => alloc::alloc(layout(bytes)),
            _ => alloc::realloc(block.cast(), layout(old_bytes), bytes),
        };
        if new.is_null() {
            alloc::handle_alloc_error(layout(bytes));
        }
        new.cast()
    }
}

// `meter.h` and `tables.h` define these.
unsafe extern "C" {
    safe fn meter_take() -> usize;
    fn table_freeze(table: *const c_void);
    fn table_has_nodes(table: *const c_void) -> c_int;
}

pub(super) const MEMORY_BYTES_MAX: usize = 32 << 20;
/// Lua's objects consist of pointers and doubles.
const ALIGNMENT: usize = 8;
const PRESIZED_MAX: usize = 1 << 20;
