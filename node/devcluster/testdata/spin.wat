;; Writes a key to bucket "b", reads it and a missing key with Spin's variant of get-many, and traps unless the result
;; is [("apple", some("red")), ("pear", none)]. To rebuild spin.wasm, run in this directory:
;;
;;   cp -r ../../../examples/wit wit
;;   sed -i 's/list<option<tuple<string, list<u8>>>>/list<tuple<string, option<list<u8>>>>/' wit/keyvalue.wit
;;   wasm-tools component embed wit spin.wat -w stateful | wasm-tools component new -o spin.wasm
;;   rm -r wit
(module
  (import "wasi:keyvalue/store@0.2.0-draft2" "open" (func $open (param i32 i32 i32)))
  (import "wasi:keyvalue/store@0.2.0-draft2" "[method]bucket.set" (func $set (param i32 i32 i32 i32 i32 i32)))
  (import "wasi:keyvalue/batch@0.2.0-draft2" "get-many" (func $get_many (param i32 i32 i32 i32)))
  (import "wasi:http/types@0.2.10" "[constructor]fields" (func $fields (result i32)))
  (import "wasi:http/types@0.2.10" "[constructor]outgoing-response" (func $response (param i32) (result i32)))
  (import "wasi:http/types@0.2.10" "[static]response-outparam.set" (func $respond (param i32 i32 i32 i32 i64 i32 i32 i32 i32)))
  (memory (export "memory") 1)
  (global $free (mut i32) (i32.const 1024))
  (data (i32.const 16) "bapplepearred")
  (data (i32.const 32) "\11\00\00\00\05\00\00\00\16\00\00\00\04\00\00\00") ;; ["apple", "pear"]
  (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32)
    (global.set $free (i32.add (global.get $free) (i32.const 1024)))
    (global.get $free))
  (func $expect (param i32 i32) (if (i32.ne (local.get 0) (local.get 1)) (then unreachable)))
  (func (export "wasi:http/incoming-handler@0.2.10#handle") (param i32 i32) (local $list i32)
    (call $open (i32.const 16) (i32.const 1) (i32.const 64))
    (call $set (i32.load (i32.const 68)) (i32.const 17) (i32.const 5) (i32.const 26) (i32.const 3) (i32.const 96))
    (call $get_many (i32.load (i32.const 68)) (i32.const 32) (i32.const 2) (i32.const 96))
    (call $expect (i32.load8_u (i32.const 96)) (i32.const 0))
    (local.set $list (i32.load (i32.const 100)))
    (call $expect (i32.load offset=4 (local.get $list)) (i32.const 5))
    (call $expect (i32.load8_u offset=8 (local.get $list)) (i32.const 1))
    (call $expect (i32.load8_u (i32.load offset=12 (local.get $list))) (i32.const 0x72))
    (call $expect (i32.load offset=16 (local.get $list)) (i32.const 3))
    (call $expect (i32.load offset=24 (local.get $list)) (i32.const 4))
    (call $expect (i32.load8_u offset=28 (local.get $list)) (i32.const 0))
    (call $respond (local.get 1) (i32.const 0) (call $response (call $fields))
      (i32.const 0) (i64.const 0) (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0))))
