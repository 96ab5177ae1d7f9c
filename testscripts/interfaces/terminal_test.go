package interfaces

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// terminal is a pseudoterminal that runs ramctrl.
type terminal struct {
	keyboard, line *os.File // the two ends
	before         unix.Termios
	cmd            *exec.Cmd

	mu      sync.Mutex // guards written
	written strings.Builder
}

// openTerminal runs ramctrl with the address of one node.
func openTerminal(t *testing.T, c *cluster.Cluster, node string, args ...string) *terminal {
	t.Helper()
	programs, err := cluster.Programs()
	if err != nil {
		t.Fatal(err)
	}
	keyboard, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { keyboard.Close() })
	if err := unix.IoctlSetPointerInt(int(keyboard.Fd()), unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	number, err := unix.IoctlGetInt(int(keyboard.Fd()), unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	line, err := os.OpenFile(fmt.Sprintf("/dev/pts/%d", number), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { line.Close() })
	term := &terminal{keyboard: keyboard, line: line}
	term.resize(t, 200, 60)
	term.before = term.mode(t)
	term.cmd = exec.Command(filepath.Join(programs, "ramctrl"), args...)
	term.cmd.Env = cluster.Environment("RAM_ADDR="+c.Addr(node), "RAM_TOKEN="+c.Token(), "TERM=xterm", "NO_COLOR=1")
	term.cmd.Stdin, term.cmd.Stdout, term.cmd.Stderr = line, line, line
	term.cmd.SysProcAttr = &unix.SysProcAttr{Setsid: true, Setctty: true}
	if err := term.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		text := make([]byte, 4096)
		for {
			n, err := keyboard.Read(text)
			if err != nil {
				return
			}
			term.mu.Lock()
			term.written.Write(text[:n])
			term.mu.Unlock()
		}
	}()
	return term
}

func (term *terminal) resize(t *testing.T, width, height uint16) {
	t.Helper()
	err := unix.IoctlSetWinsize(int(term.keyboard.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Col: width, Row: height})
	if err != nil {
		t.Fatal(err)
	}
}

// mode returns the terminal's attributes.
func (term *terminal) mode(t *testing.T) unix.Termios {
	t.Helper()
	mode, err := unix.IoctlGetTermios(int(term.line.Fd()), unix.TCGETS)
	if err != nil {
		t.Fatal(err)
	}
	return *mode
}

func (term *terminal) output() string {
	term.mu.Lock()
	defer term.mu.Unlock()
	return term.written.String()
}

// screen returns the text that was drawn last.
func (term *terminal) screen() string {
	frames := strings.Split(term.output(), "\x1b[H")
	for len(frames) > 1 {
		last := frames[len(frames)-1]
		if text, _, complete := strings.Cut(last, "\x1b[J"); complete {
			return strings.ReplaceAll(strings.ReplaceAll(text, "\x1b[K", ""), "\r\n", "\n")
		}
		frames = frames[:len(frames)-1]
	}
	return ""
}

// quit presses a key, and checks that ramctrl restores the terminal.
func (term *terminal) quit(t *testing.T, key string) {
	t.Helper()
	if _, err := term.keyboard.WriteString(key); err != nil {
		t.Fatal(err)
	}
	if err := term.cmd.Wait(); err != nil {
		t.Errorf("after %q: %v", key, err)
	}
	if diff := cmp.Diff(term.before, term.mode(t)); diff != "" {
		t.Errorf("after %q, the terminal attributes were not restored:\n%s", key, diff)
	}
}

// withoutNumbers normalizes the numbers and white space in a status.
func withoutNumbers(text string) string {
	text = regexp.MustCompile(`[0-9][0-9A-F/.]*`).ReplaceAllString(text, "0")
	return strings.Join(strings.Fields(text), " ")
}

// statusIsWatched watches the status in a terminal, including after the loss of the queried node.
func statusIsWatched(c *cluster.Cluster) func(t *testing.T) {
	return func(t *testing.T) {
		requested := cluster.Except(cluster.ABC, c.Leader(), c.AwaitConverged().Primary)[0]
		term := openTerminal(t, c, requested, "status", "--watch")
		c.Until("the terminal shows the output of ramctrl status", func() bool {
			return withoutNumbers(term.screen()) == withoutNumbers(c.CtlOK("status"))
		})
		c.Kill9(requested)
		c.Until("another node reports that the queried node is gone", func() bool {
			return strings.Contains(term.screen(), "its ramd does not respond")
		})
		term.resize(t, 200, 4)
		c.Until("the text fits the terminal", func() bool {
			lines := strings.Split(term.screen(), "\n")
			return len(lines) == 4 && strings.HasSuffix(lines[3], "(the terminal is too small)")
		})
		c.Start(requested)
		term.quit(t, "q")
		c.CheckHealthy()
		if strings.Contains(term.output(), "\x1b[2J") {
			t.Error("the terminal is cleared before it is written, and flickers")
		}
		term = openTerminal(t, c, requested, "status", "--watch")
		c.Until("the terminal shows the cluster", func() bool {
			return strings.Contains(term.screen(), "converged")
		})
		term.quit(t, "\x03") // Ctrl-C
	}
}
