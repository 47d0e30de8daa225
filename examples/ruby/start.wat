;; Turns the Ruby library into a CGI program that runs files/app.rb. Strings are NUL-terminated.
(module
  (import "ruby" "memory" (memory 1))
  (import "ruby" "_initialize" (func $initialize))
  (import "ruby" "cabi_realloc" (func $realloc (param $old i32) (param $had i32) (param $align i32) (param $size i32) (result i32)))
  (import "ruby" "ruby-init: func(args: list<string>) -> ()" (func $init (param $list i32) (param $count i32)))
  (import "ruby" "rb-eval-string-protect: func(str: string) -> tuple<handle<rb-abi-value>, s32>" (func $eval (param $at i32) (param $length i32) (result i32)))

  (data $arguments "ruby\00-e_=0\00")
  (data $script "begin; load '/app.rb'; rescue Exception; STDERR.puts $!.full_message(highlight: false); STDERR.flush; exit!(1); end; STDOUT.flush\00")

  (func $room (param $size i32) (result i32)
    (call $realloc (i32.const 0) (i32.const 0) (i32.const 4) (local.get $size)))

  (func (export "_start") (local $text i32) (local $list i32)
    (call $initialize)
    (local.set $text (call $room (i32.const 11)))
    (memory.init $arguments (local.get $text) (i32.const 0) (i32.const 11))
    (local.set $list (call $room (i32.const 16))) ;; a pointer and a length for each argument
    (i32.store (local.get $list) (local.get $text))
    (i32.store offset=4 (local.get $list) (i32.const 5))
    (i32.store offset=8 (local.get $list) (i32.add (local.get $text) (i32.const 5)))
    (i32.store offset=12 (local.get $list) (i32.const 6))
    (call $init (local.get $list) (i32.const 2))
    (local.set $text (call $room (i32.const 130)))
    (memory.init $script (local.get $text) (i32.const 0) (i32.const 130))
    (drop (call $eval (local.get $text) (i32.const 130)))))
