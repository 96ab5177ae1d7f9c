package main

import (
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/ramhq/ram/cmd/internal/ramd"
)

const top = "../.."

// page is a Markdown file of the repository.
type page struct {
	path string // relative to the repository root
	// blocks are the fenced code blocks; prose is the rest, without inline code.
	blocks []block
	prose  string
	code   []string // inline code spans
}

type block struct{ language, text string }

var inlineCode = regexp.MustCompile("`([^`]+)`")

// pages returns the documents. The tests check them against the binaries: links resolve, specs are valid, commands and
// flags exist, and quoted messages occur in the code.
func pages(t *testing.T) []page {
	t.Helper()
	var all []page
	err := filepath.WalkDir(top, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && path != top && (strings.HasPrefix(entry.Name(), ".") || entry.Name() == "bin" || entry.Name() == "testdata"):
			return filepath.SkipDir
		case filepath.Ext(path) != ".md":
			return nil
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		relative, err := filepath.Rel(top, path)
		all = append(all, readPage(relative, string(text)))
		return err
	})
	if err != nil || len(all) == 0 {
		t.Fatal(len(all), err)
	}
	return all
}

func readPage(path, text string) page {
	p := page{path: path}
	var prose strings.Builder
	inside := false
	for line := range strings.Lines(text) {
		language, fence := strings.CutPrefix(strings.TrimSpace(line), "```")
		switch {
		case fence && !inside:
			p.blocks = append(p.blocks, block{language: language})
			inside = true
		case fence:
			inside = false
		case inside:
			p.blocks[len(p.blocks)-1].text += line
		default:
			prose.WriteString(line)
		}
	}
	for _, found := range inlineCode.FindAllStringSubmatch(prose.String(), -1) {
		p.code = append(p.code, found[1])
	}
	p.prose = inlineCode.ReplaceAllString(prose.String(), "$1")
	return p
}

var (
	link    = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	heading = regexp.MustCompile(`(?m)^#+ +(.+)$`)
	// notInAnchor matches the characters that GitHub omits from the anchor of a heading.
	notInAnchor = regexp.MustCompile(`[^\p{L}\p{N} _-]`)
)

// anchors returns the link targets within a page.
func (p page) anchors() []string {
	var all []string
	for _, h := range heading.FindAllStringSubmatch(p.prose, -1) {
		all = append(all, strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(h[1]), ""), " ", "-"))
	}
	return all
}

func TestLinksResolve(t *testing.T) {
	all := pages(t)
	for _, p := range all {
		for _, found := range link.FindAllStringSubmatch(p.prose, -1) {
			if strings.Contains(found[1], "://") {
				continue
			}
			to, anchor, _ := strings.Cut(found[1], "#")
			path := p.path
			if to != "" {
				path = filepath.Join(filepath.Dir(p.path), to)
			}
			if _, err := os.Stat(filepath.Join(top, path)); err != nil {
				t.Errorf("%s: the link to %s is broken", p.path, found[1])
				continue
			}
			at := slices.IndexFunc(all, func(p page) bool { return p.path == path })
			if anchor != "" && at >= 0 && !slices.Contains(all[at].anchors(), anchor) {
				t.Errorf("%s: %s has no heading for #%s; it has %q", p.path, path, anchor, all[at].anchors())
			}
		}
	}
}

// An HCL block is a complete spec or a fragment. The test adds the required parts to a fragment.
func TestSpecsInPagesAreValid(t *testing.T) {
	for _, p := range pages(t) {
		for i, b := range p.blocks {
			if b.language != "hcl" {
				continue
			}
			text := b.text
			if !strings.Contains(text, `cluster "`) {
				outside := "" // the text outside the cluster block
				if strings.HasPrefix(text, "variable ") || strings.HasPrefix(text, "locals ") {
					outside, text = text, ""
				}
				for _, role := range []string{"app", "readers"} {
					if strings.Contains(text, `= "`+role+`"`) && !strings.Contains(text, `role "`+role+`"`) {
						text += "\nrole \"" + role + "\" {}\n"
					}
				}
				if strings.Contains(text, `role "`) && !strings.Contains(text, "postgres {") { // some role attributes need this version
					text += "\npostgres {\n  version = 17\n}\n"
				}
				if !strings.Contains(text, "postgres {") {
					text += "\npostgres {\n  version = 15\n}\n"
				}
				if !strings.Contains(text, `node "`) && !strings.Contains(text, "node {") {
					site := ""
					if strings.Contains(text, "east = ") {
						site = `site = "east"`
					}
					for n, name := range []string{"a", "b", "c"} {
						text += fmt.Sprintf("node %q {\n  host = \"10.0.0.1%d\"\n  %s\n}\n", name, n+1, site)
					}
				}
				for _, name := range []string{"main", "offsite"} {
					if strings.Contains(text, `"`+name+`"`) && !strings.Contains(text, `repository "`+name+`"`) {
						text += fmt.Sprintf("\nrepository %q {\n  url = \"file:///srv/%[1]s\"\n}\n", name)
					}
				}
				text = outside + "cluster \"page\" {\n" + text + "}\n"
			}
			file := filepath.Join(t.TempDir(), strconv.Itoa(i)+".hcl")
			if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			if code, out := runCtl(t, "validate", file); code != 0 {
				t.Errorf("%s: this spec is not valid:\n%s\n%s", p.path, text, out)
			}
		}
	}
}

// runCtl runs the ramctrl that TestMain installs.
func runCtl(t *testing.T, args ...string) (code int, output string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "ramctrl", args...)
	cmd.Env = append(os.Environ(), "GORACE=atexit_sleep_ms=0")
	out, err := cmd.CombinedOutput()
	if exit := (*exec.ExitError)(nil); err != nil && !errors.As(err, &exit) {
		t.Fatal(err)
	}
	return cmd.ProcessState.ExitCode(), string(out)
}

// command matches a call of ramctrl or ramd at any position where a shell command can start.
var command = regexp.MustCompile(`(?m)(?:^|[|;&(] ?|until |then )(?:\$ )?(?:sudo )?(ramctrl|ramd) ([^|;&)>#\n]*)`)

// commands returns the command lines in a page's inline code and shell blocks. In a console block, only the text after
// a prompt counts.
func (p page) commands() [][]string {
	texts := slices.Clone(p.code)
	for _, b := range p.blocks {
		switch b.language {
		case "sh", "bash":
			texts = append(texts, strings.ReplaceAll(b.text, "\\\n", ""))
		case "console":
			for line := range strings.Lines(b.text) {
				if typed, ok := strings.CutPrefix(line, "$ "); ok {
					texts = append(texts, typed)
				}
			}
		}
	}
	var all [][]string
	for _, text := range texts {
		for _, found := range command.FindAllStringSubmatch(text, -1) {
			all = append(all, append([]string{found[1]}, strings.Fields(found[2])...))
		}
	}
	return all
}

func TestCommandsInPagesExist(t *testing.T) {
	helps := map[string]string{}
	count := 0
	for _, p := range pages(t) {
		if filepath.Base(p.path) == "DESIGN.md" {
			continue // it describes internal commands that only ramd runs
		}
		for _, call := range p.commands() {
			count++
			if wrong := checkCall(t, call, helps); wrong != "" {
				t.Errorf("%s: %s: %s", p.path, strings.Join(call, " "), wrong)
			}
		}
	}
	if count < 50 {
		t.Errorf("only %d commands were found in all pages", count)
	}
}

// checkCall validates a command line against the binary's help, and returns the problem, if any.
func checkCall(t *testing.T, call []string, helps map[string]string) string {
	if end := slices.Index(call, "--"); end >= 0 {
		call = call[:end] // the remaining arguments are passed to another program
	}
	var names, flags []string
	for _, word := range call[1:] {
		if name, _, _ := strings.Cut(word, "="); strings.HasPrefix(word, "-") {
			flags = append(flags, name)
		} else if len(flags) == 0 {
			names = append(names, word)
		}
	}
	help, usage := "", ""
	// The command is the longest prefix of names that has its own help text. The remaining names are arguments.
	for n := min(3, len(names)); n >= 0; n-- {
		key := strings.Join(append([]string{call[0]}, names[:n]...), " ")
		if _, known := helps[key]; !known {
			helps[key] = helpOf(t, call[0], names[:n])
		}
		if text, is := strings.CutPrefix(usageOf(helps[key]), key); is {
			help, usage, names = helps[key], text, names[n:]
			break
		}
	}
	switch {
	case usage == "" && help == "":
		return "there is no such command"
	case len(names) > 0 && strings.Contains(help, "[command]"):
		return "there is no command " + names[0]
	}
	for _, flag := range flags {
		if !regexp.MustCompile(regexp.QuoteMeta(flag) + `\b`).MatchString(help[strings.LastIndex(help, "\nFlags:"):]) {
			return "there is no flag " + flag
		}
	}
	return ""
}

func helpOf(t *testing.T, program string, names []string) string {
	args := append(slices.Clone(names), "--help")
	if program == "ramctrl" {
		_, out := runCtl(t, args...)
		return out
	}
	out, err := os.Create(filepath.Join(t.TempDir(), "help"))
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	ramd.Main(args, os.Stdin, out, out)
	text, err := os.ReadFile(out.Name())
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// usageOf returns the usage line of a help text.
func usageOf(help string) string {
	_, after, _ := strings.Cut(help, "\nUsage:\n  ")
	line, _, _ := strings.Cut(after, "\n")
	return line
}

func TestCheckCallRejects(t *testing.T) {
	helps := map[string]string{}
	for text, want := range map[string]string{
		"ramctrl status --watch":              "",
		"ramctrl backup show latest -v":       "",
		"ramctrl connect psql -- -Atc x":      "",
		"ramd start --spec x.hcl --node a":    "",
		"ramctrl statut":                      "there is no command statut",
		"ramctrl backup make":                 "there is no command make",
		"ramctrl status --wach":               "there is no flag --wach",
		"ramd stop --postgresql":              "there is no flag --postgresql",
		"ramctrl apply x.hcl --allow-destroy": "",
	} {
		if got := checkCall(t, strings.Fields(text), helps); got != want {
			t.Errorf("%s: %q, want %q", text, got, want)
		}
	}
}

// The headings of two pages quote messages. Each message must occur in a string literal of the code.
func TestQuotedMessagesExist(t *testing.T) {
	output := literals(t)
	checkQuotations(t, "examples/guides/on-call.md", output)
	checkQuotations(t, "examples/guides/reference/messages.md", output)
}

func checkQuotations(t *testing.T, path, output string) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(top, path))
	if err != nil {
		t.Fatal(err)
	}
	quoted := regexp.MustCompile("(?m)^### `(.+)`$").FindAllStringSubmatch(string(text), -1)
	if len(quoted) == 0 {
		t.Fatalf("no heading of %s quotes a message", path)
	}
	for _, q := range quoted {
		for part := range strings.SplitSeq(q[1], "...") {
			if !strings.Contains(output, strings.TrimSpace(part)) {
				t.Errorf("%s quotes %q, which is in no string of the code: update the quotation", path, part)
			}
		}
	}
}

// literals returns the string literals of all non-test Go files, one per line.
func literals(t *testing.T) string {
	t.Helper()
	var all strings.Builder
	for _, tree := range []string{"cmd", "pg", "raftstore", "reconcile", "spec"} {
		err := filepath.WalkDir(filepath.Join(top, tree), func(path string, _ fs.DirEntry, err error) error {
			if err != nil || filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") {
				return err
			}
			file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
			if err != nil {
				return err
			}
			ast.Inspect(file, func(n ast.Node) bool {
				if literal, ok := n.(*ast.BasicLit); ok && literal.Kind == token.STRING {
					if text, err := strconv.Unquote(literal.Value); err == nil {
						all.WriteString(text + "\n")
					}
				}
				return true
			})
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return all.String()
}
