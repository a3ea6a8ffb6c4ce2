;; Serves one client. After each read, it sends the number of reads so far as a byte. It traps on "!".
(module
  (import "wasi_snapshot_preview1" "sock_accept" (func $accept (param i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_read" (func $read (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 5)
  ;; Two iovecs: 256 KiB at address 64 for input, and one byte at 32 for output.
  (data (i32.const 8) "\40\00\00\00\00\00\04\00" "\20\00\00\00\01\00\00\00")
  (func $serve (export "_start") (local $client i32) (local $reads i32)
    (drop (call $accept (i32.const 3) (i32.const 0) (i32.const 0)))
    (local.set $client (i32.load (i32.const 0)))
    (loop $next
      (drop (call $read (local.get $client) (i32.const 8) (i32.const 1) (i32.const 0)))
      (if (i32.eq (i32.load8_u (i32.const 64)) (i32.const 33)) (then unreachable))
      (i32.store8 (i32.const 32) (local.tee $reads (i32.add (local.get $reads) (i32.const 1))))
      (drop (call $write (local.get $client) (i32.const 16) (i32.const 1) (i32.const 4)))
      (br_if $next (i32.load (i32.const 0))))))
