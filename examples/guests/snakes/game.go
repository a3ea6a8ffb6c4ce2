package main

import (
	"fmt"
	"math/rand"
	"slices"
	"strings"
	"sync"
)

const width, height, lengthMax = 38, 18, 100

// In the order of the terminal's colours 1 to 6.
var colours = [...]string{"red", "green", "yellow", "blue", "magenta", "cyan"}

type point struct{ x, y int }

type snake struct {
	body            []point // The head comes first.
	heading, wanted point
	score           int
	frames          chan string
}

type game struct {
	sync.Mutex
	random *rand.Rand
	snakes [len(colours)]*snake
	food   point
	moves  int
}

func newGame(seed int64) *game {
	return &game{random: rand.New(rand.NewSource(seed)), food: point{width / 2, height / 2}}
}

// join returns nil if all colours are taken.
func (g *game) join() *snake {
	g.Lock()
	defer g.Unlock()
	colour := slices.Index(g.snakes[:], nil)
	if colour < 0 {
		return nil
	}
	g.snakes[colour] = &snake{body: []point{g.freeCell()}, wanted: point{1, 0}, frames: make(chan string, 4)}
	g.draw()
	return g.snakes[colour]
}

func (g *game) leave(s *snake) {
	g.Lock()
	defer g.Unlock()
	g.snakes[slices.Index(g.snakes[:], s)] = nil
	close(s.frames)
	g.draw()
}

func (g *game) steer(s *snake, direction point) {
	g.Lock()
	defer g.Unlock()
	if direction != (point{-s.heading.x, -s.heading.y}) {
		s.wanted = direction
	}
}

func (g *game) advance() {
	g.Lock()
	defer g.Unlock()
	g.moves++
	for _, s := range g.snakes {
		if s != nil {
			g.move(s)
		}
	}
	g.draw()
}

// The board wraps around. A snake that hits a snake starts again.
func (g *game) move(s *snake) {
	s.heading = s.wanted
	head := point{(s.body[0].x + s.heading.x + width) % width, (s.body[0].y + s.heading.y + height) % height}
	if g.owner(head) >= 0 {
		s.body, s.score = []point{g.freeCell()}, 0
		return
	}
	s.body = slices.Insert(s.body[:min(len(s.body), 3+s.score, lengthMax)], 0, head)
	if head == g.food {
		s.score++
		g.food = g.freeCell()
	}
}

// owner returns the colour of the snake on a cell, or -1.
func (g *game) owner(cell point) int {
	return slices.IndexFunc(g.snakes[:], func(s *snake) bool { return s != nil && slices.Contains(s.body, cell) })
}

func (g *game) freeCell() point {
	for {
		if cell := (point{g.random.Intn(width), g.random.Intn(height)}); cell != g.food && g.owner(cell) < 0 {
			return cell
		}
	}
}

// draw sends each player a frame. A slow player misses frames.
func (g *game) draw() {
	board := g.board()
	for colour, s := range g.snakes {
		if s != nil && len(s.frames) < cap(s.frames) {
			s.frames <- fmt.Sprintf("\x1b[H%s\x1b[K\r\nMove %d. You are %s. Arrows steer, q quits.\r\n", board, g.moves, colours[colour])
		}
	}
}

func (g *game) board() string {
	var out strings.Builder
	for y := range height {
		for x := range width {
			if colour := g.owner(point{x, y}); colour >= 0 {
				fmt.Fprintf(&out, "\x1b[4%dm[]\x1b[0m", colour+1)
			} else if g.food == (point{x, y}) {
				out.WriteString("()")
			} else {
				out.WriteString(" .")
			}
		}
		out.WriteString("\r\n")
	}
	for colour, s := range g.snakes {
		if s != nil {
			fmt.Fprintf(&out, "\x1b[3%dm%s %d\x1b[0m  ", colour+1, colours[colour], s.score)
		}
	}
	return out.String()
}
