package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/render"
)

const (
	outputText     = "text"
	outputJSON     = "json"
	outputMarkdown = "markdown"
)

// OutputFormat is the version of the JSON documents that ramctrl produces. API responses are versioned separately.
const OutputFormat = 1

// JSON reports whether JSON output was requested.
func (a *App) JSON() bool { return a.output == outputJSON }

// Markdown reports whether Markdown output was requested. Only commands passed to [AllowMarkdown] support it.
func (a *App) Markdown() bool { return a.output == outputMarkdown }

// AllowMarkdown makes a command accept -o markdown.
func AllowMarkdown(cmd *cobra.Command) {
	if cmd.Annotations == nil {
		cmd.Annotations = map[string]string{}
	}
	cmd.Annotations[outputMarkdown] = "true"
}

// checkOutput returns a usage error if a command does not support the output format.
func (a *App) checkOutput(cmd *cobra.Command) error {
	markdown := cmd.Annotations[outputMarkdown] != ""
	switch {
	case a.output == outputText, a.JSON(), a.Markdown() && markdown:
		return nil
	case markdown:
		return Usagef("invalid -o %s: must be text, json or markdown", a.output)
	}
	return Usagef("invalid -o %s: must be text or json", a.output)
}

// PrintJSON writes v to standard output as indented JSON. It returns an error if encoding or writing fails.
func (a *App) PrintJSON(v any) error {
	encoder := json.NewEncoder(a.Sys.Stdout)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent("", "  ")
	if err := encoder.Encode(v); err != nil {
		return fmt.Errorf("could not write output: %w", err)
	}
	return nil
}

// HumanOut returns the writer for human-readable text: standard output, or standard error with -o json.
func (a *App) HumanOut() io.Writer {
	if a.JSON() {
		return a.Sys.Stderr
	}
	return a.Sys.Stdout
}

// Style returns the style for human-readable text.
func (a *App) Style() render.Style {
	style := render.Style{Color: a.Sys.colors() && !a.JSON(), Zone: a.Sys.Zone, Now: time.Now()}
	if a.Sys.Size != nil {
		style.Width, _ = a.Sys.Size()
	}
	return style
}

// Info writes a line to [App.HumanOut].
func (a *App) Info(format string, args ...any) {
	fmt.Fprintf(a.HumanOut(), format+"\n", args...)
}

// Warn writes a line to standard error.
func (a *App) Warn(format string, args ...any) {
	fmt.Fprintf(a.Sys.Stderr, format+"\n", args...)
}

// PrintResult prints v if JSON output was requested, and otherwise does nothing.
func (a *App) PrintResult(v any) error {
	if !a.JSON() {
		return nil
	}
	return a.PrintJSON(v)
}

// Print writes text to [App.HumanOut], and returns any write error.
func (a *App) Print(text string) error {
	_, err := io.WriteString(a.HumanOut(), text)
	return err
}

// Show prints v if JSON output was requested, and text otherwise. It returns an error if encoding or writing fails.
func (a *App) Show(v any, text string) error {
	if a.JSON() {
		return a.PrintJSON(v)
	}
	return a.Print(text)
}

// List returns the JSON document of a command that prints one list: an object with the format, and with items under
// key. A nil list is encoded as [].
func List[T any](key string, items []T) map[string]any {
	return map[string]any{"format": OutputFormat, key: append([]T{}, items...)}
}
