package upgrade

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
)

// NotesFile is the file in an upgraded data directory that has the output of pg_upgrade, and the reports and SQL
// scripts that it has written. It omits the script that deletes the old data directory, because the path in that script
// is now that of the new one.
const NotesFile = "pg_upgrade_notes.txt"

// extensionsScript is the script in which pg_upgrade proposes the statements that Finish runs.
const extensionsScript = "update_extensions.sql"

// keepNotes writes NotesFile after pg_upgrade has succeeded with the given output, and returns its warnings.
func (h *Host) keepNotes(output string) ([]pg.Suspect, error) {
	files := map[string]string{} // by path
	text := output
	err := h.dir.User.Do(func() error {
		// The patterns exclude the dumps and logs, which may contain passwords (S8).
		for _, pattern := range []string{"*.sql", "*.txt", "data/" + outputDir + "/*/*.txt"} {
			names, _ := fs.Glob(os.DirFS(h.workDir()), pattern) // it fails only for a malformed pattern
			for _, name := range slices.DeleteFunc(names, isDump) {
				content, err := os.ReadFile(h.work(name))
				if err != nil {
					return err
				}
				files[name] = string(content)
				text += fmt.Sprintf("\n==> %s <==\n%s", filepath.Base(name), content)
			}
		}
		// pack flushes the file.
		return os.WriteFile(filepath.Join(h.newDir(), NotesFile), []byte(text), 0o600)
	})
	if err != nil {
		return nil, fmt.Errorf("keep the output of pg_upgrade: %w", err)
	}
	return warningsIn(output, files), nil
}

// isDump reports whether a file in the working directory is one of the dumps that pg_upgrade 14 writes there.
func isDump(name string) bool { return strings.HasPrefix(name, "pg_upgrade_dump") }

var (
	// stepResult matches the line of a step of pg_upgrade, which ends with its result.
	stepResult = regexp.MustCompile(`^\S.* (ok|warning|notice)$`)
	// underline follows a heading.
	underline = regexp.MustCompile(`^-+$`)
)

// warningsIn returns a note for each step in the output of pg_upgrade whose result is not "ok". A file that the step's
// text names is replaced with its first lines. files has their contents, by their path relative to workDir.
func warningsIn(output string, files map[string]string) (notes []pg.Suspect) {
	lines := strings.Split(output, "\n")
	for i, line := range lines {
		if !stepResult.MatchString(line) || strings.HasSuffix(line, " ok") {
			continue
		}
		text := []string{line + ":"}
		for j := i + 1; j+1 < len(lines); j++ {
			if stepResult.MatchString(lines[j]) || underline.MatchString(lines[j+1]) {
				break
			}
			text = append(text, withContent(lines[j], files))
		}
		detail := strings.Join(strings.Fields(strings.Join(text, " ")), " ")
		if strings.Contains(detail, extensionsScript) {
			continue
		}
		notes = append(notes, pg.Suspect{
			Kind: pg.SuspectNote, Verdict: pg.Uncheckable, Name: fmt.Sprint("pg_upgrade.", len(notes)+1),
			Detail: strings.TrimSuffix(detail, "."),
		})
	}
	return notes
}

// withContent returns line or, if it is the path of one of files, that file's name and first lines.
func withContent(line string, files map[string]string) string {
	for name, content := range files {
		if !strings.HasSuffix(line, name) {
			continue
		}
		lines := strings.Split(strings.TrimSpace(content), "\n")
		if len(lines) > maxDetails {
			lines = append(lines[:maxDetails], "the rest will be in "+NotesFile)
		}
		return fmt.Sprintf("%s (%s)", filepath.Base(name), strings.Join(lines, "; "))
	}
	return line
}
