// Snakes is a game for several players over telnet. It expects its listening socket on descriptor 3.
package main

import (
	"flag"
	"log"
	"net"
	"os"
	"syscall"
	"time"
)

// Asks telnet to send each key at once without echoing it, and clears the screen.
const greeting = "\xff\xfb\x01\xff\xfb\x03\x1b[2J"

// Arrow keys end in A, B, C or D.
var directions = map[byte]point{
	'w': {0, -1}, 's': {0, 1}, 'd': {1, 0}, 'a': {-1, 0},
	'A': {0, -1}, 'B': {0, 1}, 'C': {1, 0}, 'D': {-1, 0},
}

var (
	tick = flag.Duration("tick", 150*time.Millisecond, "time per move; with 0, each key makes one move")
	seed = flag.Int64("seed", time.Now().UnixNano(), "seed for the places of snakes and food")
)

func main() {
	flag.Parse()
	if err := syscall.SetNonblock(3, true); err != nil {
		log.Fatal("descriptor 3 must be a listening socket: ", err)
	}
	file := os.NewFile(3, "listener")
	defer file.Close()
	listener, err := net.FileListener(file)
	if err != nil {
		log.Fatal(err)
	}
	game := newGame(*seed)
	go func() {
		for range time.Tick(*tick) {
			game.advance()
		}
	}()
	for {
		connection, err := listener.Accept()
		if err != nil {
			log.Fatal(err)
		}
		go play(game, connection)
	}
}

func play(game *game, connection net.Conn) {
	defer connection.Close()
	snake := game.join()
	if snake == nil {
		connection.Write([]byte("The game is full.\r\n"))
		return
	}
	defer game.leave(snake)
	go func() {
		// A failed write also ends the reading below.
		connection.Write([]byte(greeting))
		for frame := range snake.frames {
			connection.Write([]byte(frame))
		}
	}()
	for key := []byte{0}; key[0] != 'q'; {
		if _, err := connection.Read(key); err != nil {
			return
		}
		if direction, ok := directions[key[0]]; ok {
			game.steer(snake, direction)
			if *tick == 0 {
				game.advance()
			}
		}
	}
}
