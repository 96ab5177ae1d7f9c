package ramd

import (
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"golang.org/x/term"

	"github.com/ramhq/ram/pg"
	pgrecovery "github.com/ramhq/ram/pg/instance/recovery"
)

// openDisplay prints the messages and the progress of ramd open. On a terminal, each line of progress replaces the
// previous one. It is safe for concurrent use.
type openDisplay struct {
	out        io.Writer
	isTerminal bool

	mu          sync.Mutex
	phase       string
	began, next time.Time // the start of the phase, and the earliest time of its next line
	unfinished  bool      // the last line is to be replaced
	lastWarning string
}

func newOpenDisplay(out *os.File) *openDisplay {
	return &openDisplay{out: out, isTerminal: term.IsTerminal(int(out.Fd()))}
}

// write removes an unfinished line, and writes text. The caller holds d.mu.
func (d *openDisplay) write(text string) {
	if d.unfinished {
		text = "\r\x1b[K" + text
	}
	d.unfinished = false
	fmt.Fprint(d.out, text)
}

func (d *openDisplay) clear() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.write("")
}

func (d *openDisplay) print(format string, args ...any) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.write(fmt.Sprintf(format+"\n", args...))
}

// warn omits repetitions, because the kernel retries a failed read.
func (d *openDisplay) warn(text string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if text != d.lastWarning {
		d.write("Warning: " + text + "\n")
	}
	d.lastWarning = text
}

// progress prints nothing for a phase that ends within one interval.
func (d *openDisplay) progress(p pgrecovery.RecoveryProgress) {
	d.mu.Lock()
	defer d.mu.Unlock()
	now, interval, end := time.Now(), 5*time.Second, "\n"
	if d.isTerminal {
		interval, end = 200*time.Millisecond, ""
	}
	if p.Phase != d.phase {
		d.phase, d.began, d.next = p.Phase, now, now.Add(interval)
	}
	if now.Before(d.next) {
		return
	}
	activity := "Replaying WAL"
	if p.Phase == pgrecovery.PhaseFetch {
		activity = "Fetching files"
	}
	line := fmt.Sprintf("%s: %s of %s", activity, pg.Bytes(p.Done).Human(), pg.Bytes(p.Total).Human())
	if p.Done > 0 && p.Done < p.Total {
		left := time.Duration(float64(now.Sub(d.began)) * float64(p.Total-p.Done) / float64(p.Done))
		line += fmt.Sprintf(", about %s left", max(left.Round(time.Second), time.Second))
	}
	d.write(line + end)
	d.next, d.unfinished = now.Add(interval), d.isTerminal
}
