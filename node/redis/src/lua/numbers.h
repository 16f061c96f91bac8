/* Short ways between whole numbers and their digits. The C library takes many times as long. */

#ifdef lobject_c
/* A double holds 15 digits exactly. */
static inline double number_read(const char *text, char **end) {
  int64_t number = 0;
  int at = 0;
  for (; at < 15 && text[at] >= '0' && text[at] <= '9'; at++) number = number * 10 + (text[at] - '0');
  if (text[at] == 0) {
    *end = (char *)text + at;
    return (double)number;
  }
  meter_add(32 + strlen(text));
  return strtod(text, end);
}
#undef lua_str2number
#define lua_str2number number_read
#endif

#ifdef lvm_c
/* Lua's format has an exponent from 15 digits on. */
static inline void number_write(char *text, double number) {
  if (!(number >= 1 && number < 1e14 && number == (double)(uint64_t)number)) {
    meter_add(64);
    sprintf(text, LUA_NUMBER_FMT, number);
    return;
  }
  char digits[16], *first = digits + sizeof digits;
  *--first = 0;
  for (uint64_t rest = (uint64_t)number; rest > 0; rest /= 10) *--first = (char)('0' + rest % 10);
  strcpy(text, first);
}
#undef lua_number2str
#define lua_number2str number_write
#endif
