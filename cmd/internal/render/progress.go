package render

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// ProgressConfig configures a Progress.
type ProgressConfig struct {
	Style Style
	// Live redraws the lines of running tasks, for a terminal. Otherwise every line is written once, for a log.
	Live bool
	// Size returns the terminal size in characters. It is nil, or returns zeros, if the size is unknown.
	Size func() (width, height int)
	// Every is the interval between progress lines for a long-running task if Live is not set.
	Every time.Duration
}

// Progress displays the progress of a run, operation or job. Each finished task leaves a permanent line, and running
// tasks are redrawn below those lines. A Progress is not safe for concurrent use.
type Progress struct {
	w      io.Writer
	screen strings.Builder // buffer for the next flush
	config ProgressConfig

	states   map[string]state.StepState // the last state written for each task
	written  map[string]string          // the last wait or problem line written for each ID
	reported map[string]time.Time       // when a line about a running task was last written
	since    map[string]time.Time       // when each of the present problems was first seen
	waiting  map[string]time.Time       // when each waiting step began to wait
	done     map[string]bool            // the tasks that have been done at least once
	live     int                        // the number of lines that the next draw replaces
	lost     time.Time                  // when the cluster stopped responding, or zero
}

// NewProgress returns a Progress that writes to w.
func NewProgress(w io.Writer, config ProgressConfig) *Progress {
	return &Progress{
		w: w, config: config,
		states: map[string]state.StepState{}, done: map[string]bool{},
		written: map[string]string{}, reported: map[string]time.Time{}, since: map[string]time.Time{},
	}
}

// Update displays the current state of work.
func (p *Progress) Update(now time.Time, work Work) {
	defer p.flush()
	p.erase()
	if !p.lost.IsZero() && !p.config.Live {
		p.line("the cluster is responding again")
	}
	p.lost = time.Time{}
	for _, t := range work.Tasks {
		p.changed(t)
	}
	if p.config.Live {
		p.draw(p.current(work))
		return
	}
	p.log(now, work)
}

// Lost reports that the cluster is not responding.
func (p *Progress) Lost(now time.Time, err error) {
	defer p.flush()
	first := p.lost.IsZero()
	if first {
		p.lost = now
	}
	text := "the cluster is not responding, retrying: " + oneLine(err.Error())
	if p.config.Live {
		p.erase()
		p.draw([]string{p.config.Style.Notice(text) + took(now.Sub(p.lost))})
	} else if first {
		p.line(text)
	}
}

// Note writes a permanent line between the lines of the tasks.
func (p *Progress) Note(text string) {
	p.erase()
	p.line(p.config.Style.Notice(text))
	p.flush()
}

// End erases the redrawn lines, leaving the cursor at the start of a line.
func (p *Progress) End() {
	p.erase()
	p.flush()
}

// flush writes the buffer in one call to avoid flicker. Errors are ignored, so that following continues if the terminal
// is gone.
func (p *Progress) flush() {
	_, _ = io.WriteString(p.w, p.screen.String())
	p.screen.Reset()
}

func (p *Progress) line(text string) { fmt.Fprintf(&p.screen, "  %s\n", text) }

func took(d time.Duration) string { return " [" + Elapsed(d) + "]" }

// changed writes the permanent line of a task that has ended since the last update. If Live is not set, it also writes
// a line when a task other than a step starts.
func (p *Progress) changed(t Task) {
	if p.states[t.ID] == t.State {
		return
	}
	style := p.config.Style
	switch t.State {
	case state.StepDone:
		if p.done[t.ID] {
			t.Note = "repeated, because it became necessary again"
		}
		p.done[t.ID] = true
		p.line(style.Good("done ") + " " + t.Text + style.Faint(took(t.Elapsed)) + p.note(t))
	case state.StepDropped:
		if t.Unfinished {
			p.line(style.Notice("left ") + " " + t.Text + " (not completed)" + p.note(t))
			break
		}
		p.line(style.Faint("skip  "+t.Text+" (no longer needed)") + p.note(t))
	case state.StepRunning:
		if !p.config.Live && !t.IsStep {
			p.line("start " + t.Text)
		}
	}
	p.states[t.ID] = t.State
}

// note formats the note of a task like the reason of a step in a plan.
func (p *Progress) note(t Task) string {
	if t.Note == "" {
		return ""
	}
	return p.config.Style.Faint("  # " + t.Note)
}

// current returns the lines for the active tasks and the problems, truncated to fit the terminal, followed by the
// title.
func (p *Progress) current(work Work) []string {
	style := p.config.Style
	var lines []string
	done, all := 0, 0
	for _, t := range work.Tasks {
		if t.State == state.StepDropped {
			continue
		}
		all++
		switch t.State {
		case state.StepDone:
			done++
		case state.StepRunning:
			lines = append(lines, style.Notice("...  ")+" "+t.Text+took(t.Elapsed)+p.note(t))
		case state.StepPending:
			if t.Waiting != "" {
				lines = append(lines, style.Faint("wait  "+t.Waiting)+p.note(t))
			}
		}
	}
	for _, problem := range work.Problems {
		lines = append(lines, style.Bad("!    ")+" "+problem.Text)
	}
	lines = p.fit(lines)
	title := work.Title
	if work.Counted {
		title += fmt.Sprintf(": %d of %s", done, state.Count(all, "step"))
	}
	return append(lines, style.Faint(title+took(work.Elapsed)))
}

// fit keeps the lines within the height of the terminal.
func (p *Progress) fit(lines []string) []string {
	_, height := p.size()
	if height == 0 || len(lines) <= height-3 {
		return lines
	}
	room := max(height-4, 1)
	return append(lines[:room:room], fmt.Sprintf("      and %d more", len(lines)-room))
}

func (p *Progress) size() (width, height int) {
	if p.config.Size == nil {
		return 0, 0
	}
	return p.config.Size()
}

func (p *Progress) draw(lines []string) {
	width, _ := p.size()
	for _, text := range lines {
		fmt.Fprintf(&p.screen, "  %s\n", clip(text, width-3))
	}
	p.live = len(lines)
}

func (p *Progress) erase() {
	if p.live > 0 {
		fmt.Fprintf(&p.screen, "\x1b[%dA\x1b[J", p.live)
		p.live = 0
	}
}

// log writes the changes since the last update and, periodically, the progress of running tasks.
func (p *Progress) log(now time.Time, work Work) {
	waiting := map[string]time.Time{}
	for _, t := range work.Tasks {
		if t.State == state.StepPending && t.Waiting != "" {
			waiting[t.ID] = cmp.Or(p.waiting[t.ID], now)
			if !t.IsStep || now.Sub(waiting[t.ID]) >= waitDelay {
				p.once(t.Waiting, "wait  "+t.Waiting+p.note(t))
			}
		}
		if t.State != state.StepRunning {
			continue
		}
		last, known := p.reported[t.ID]
		if known && now.Sub(last) >= p.config.Every {
			p.line("...   " + t.Text + took(t.Elapsed) + p.note(t))
		}
		if !known || now.Sub(last) >= p.config.Every {
			p.reported[t.ID] = now
		}
	}
	p.waiting = waiting
	p.lasting(now, work.Problems)
}

// waitDelay is how long a step must wait before the wait is logged. Shorter waits occur in most runs.
const waitDelay = 5 * time.Second

// problemDelay is how long a problem must last before it is logged. It hides the period in which a newly elected leader
// has not yet received any reports.
const problemDelay = 2 * time.Second

// lasting writes the problems that have lasted for problemDelay.
func (p *Progress) lasting(now time.Time, problems []Problem) {
	since := map[string]time.Time{}
	for _, problem := range problems {
		since[problem.ID] = cmp.Or(p.since[problem.ID], now)
		if now.Sub(since[problem.ID]) >= problemDelay {
			p.once(problem.ID, "!     "+problem.Text)
		}
	}
	p.since = since
}

// once writes a line unless it repeats the last one with the same ID.
func (p *Progress) once(id, text string) {
	if p.written[id] != text {
		p.written[id] = text
		p.line(text)
	}
}

// clip truncates a line to width characters, not counting escape sequences. A width of 0 or less means no limit.
func clip(text string, width int) string {
	if width <= 0 || visible(text) <= width {
		return text
	}
	var out strings.Builder
	room := width - 1
	escape := false
	colored := false
	for _, r := range text {
		switch {
		case r == '\x1b':
			escape, colored = true, true
		case escape:
			escape = r != 'm'
		case room == 0:
			continue
		default:
			room--
		}
		out.WriteRune(r)
	}
	out.WriteString("…")
	if colored {
		out.WriteString(reset)
	}
	return out.String()
}

func visible(text string) int {
	n, escape := 0, false
	for _, r := range text {
		switch {
		case r == '\x1b':
			escape = true
		case escape:
			escape = r != 'm'
		default:
			n++
		}
	}
	return n
}

// Work is a snapshot for a Progress to display: a run with its steps, or an operation or job with its phases.
type Work struct {
	// Title names the work in the last line on a terminal.
	Title string
	Tasks []Task
	// Counted shows the number of completed and total tasks. Set it only if all tasks are known in advance.
	Counted  bool
	Elapsed  time.Duration
	Problems []Problem
}

// Task is one line of a Work.
type Task struct {
	// ID stays the same from one update to the next.
	ID    string
	State state.StepState
	// Text describes the task.
	Text string
	// IsStep is set for a step of a plan. Only the final line of a step is logged, unless the step runs or waits for a
	// long time.
	IsStep bool
	// Note is shown as a comment at the end of the line. It may be empty.
	Note string
	// Unfinished is set for a dropped task that was still needed.
	Unfinished bool
	// Waiting is the line shown for a pending task. If it is empty, no line is shown.
	Waiting string
	Elapsed time.Duration
}

// Problem is a condition that blocks a Work.
type Problem struct {
	// ID stays the same while the problem lasts, although its text may change.
	ID   string
	Text string
}
