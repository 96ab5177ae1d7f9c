package main

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

type stepKind int

const (
	runCommand stepKind = iota // a command whose output is ignored
	showOutput                 // a command whose output the page shows
	editFile                   // a diff
)

// step is a command or an edit of a page.
type step struct {
	kind stepKind
	line int // the number of its first line

	command string
	// output is the text after a command of the kind showOutput.
	output string

	// An edit replaces the lines before with the lines after.
	file, before, after string

	// lead is the text of the page between the previous step's output and this one's, including the step itself.
	lead string
}

func (s *step) summary() string {
	if s.kind == editFile {
		return "edit " + s.file
	}
	first, _, _ := strings.Cut(s.command, "\n")
	return first
}

// page is a parsed Markdown page.
type page struct {
	steps []*step
	tail  string // the text after the last step's output
}

// text returns the page with the current output of its steps.
func (p *page) text() string {
	var text strings.Builder
	for _, s := range p.steps {
		text.WriteString(s.lead + s.output)
	}
	return text.String() + p.tail
}

// add appends a step whose text is at the end of the tail.
func (p *page) add(s *step) {
	s.lead, p.tail = p.tail, ""
	p.steps = append(p.steps, s)
}

const fence = "```"

var event = regexp.MustCompile(`^<!-- test: (.+) -->\n$`)

// parse reads a page. It returns an error for a block that cannot be run.
func parse(text string) (*page, error) {
	p := &page{}
	lines := slices.Collect(strings.Lines(text))
	for i := 0; i < len(lines); i++ {
		p.tail += lines[i]
		if match := event.FindStringSubmatch(lines[i]); match != nil {
			p.add(&step{line: i + 1, command: match[1]})
		}
		language, opensBlock := strings.CutPrefix(strings.TrimSpace(lines[i]), fence)
		if !opensBlock {
			continue
		}
		length := slices.Index(lines[i+1:], fence+"\n")
		if length < 1 || !strings.HasPrefix(lines[i], fence) {
			return nil, fmt.Errorf("line %d: the block is empty, indented or not closed", i+1)
		}
		if err := p.addBlock(language, lines[i+1:i+1+length], i+2); err != nil {
			return nil, fmt.Errorf("line %d: %w", i+1, err)
		}
		i += length + 1
		p.tail += lines[i]
	}
	return p, nil
}

// addBlock appends the contents of a fenced block, which begin at the line with the number first.
func (p *page) addBlock(language string, lines []string, first int) error {
	switch language {
	case "text":
		p.tail += strings.Join(lines, "")
		return nil
	case "sh":
		p.addCommands(runCommand, "", lines, first)
		return nil
	case "console":
		if !strings.HasPrefix(lines[0], "$ ") {
			return errors.New("the block does not begin with a command")
		}
		p.addCommands(showOutput, "$ ", lines, first)
		return nil
	case "diff":
		return p.addEdit(lines, first)
	}
	return fmt.Errorf("a block of the language %q cannot be run; use sh, console or diff", language)
}

// addCommands appends a step for each line that begins with the prompt.
func (p *page) addCommands(kind stepKind, prompt string, lines []string, first int) {
	var s *step
	for i, line := range lines {
		command, hasPrompt := strings.CutPrefix(line, prompt)
		switch {
		case s != nil && strings.HasSuffix(s.command, "\\\n"):
			s.command += line
			s.lead += line
		case hasPrompt:
			s = &step{kind: kind, line: first + i, command: command}
			p.tail += line
			p.add(s)
		default:
			s.output += line
		}
	}
}

func (p *page) addEdit(lines []string, first int) error {
	file, hasName := strings.CutPrefix(lines[0], "--- ")
	if !hasName {
		return errors.New(`the diff does not begin with "--- FILE"`)
	}
	s := &step{kind: editFile, line: first, file: strings.TrimSpace(file)}
	for _, line := range lines[1:] {
		switch mark, text := line[0], line[1:]; mark {
		case ' ':
			s.before += text
			s.after += text
		case '-':
			s.before += text
		case '+':
			s.after += text
		default:
			return fmt.Errorf("the line %q of the diff does not begin with a space, + or -", line)
		}
	}
	p.tail += strings.Join(lines, "")
	p.add(s)
	return nil
}
