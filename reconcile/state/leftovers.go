package state

import (
	"fmt"
	"regexp"
	"strings"
)

// Leftovers lists the files that a removed node leaves on its host. ram never deletes them.
type Leftovers struct {
	// RamdDir is ramd's own directory.
	RamdDir string `json:"ramd_dir"`
	// Data are the data directories that were renamed and kept, the newest last.
	Data []string `json:"data,omitempty"`
}

// Describe describes the files left on a host, followed by the command that deletes them.
func (r Leftovers) Describe(host string) string {
	text := fmt.Sprintf("ramd keeps running on host %s, so that the node can be added again", host)
	if len(r.Data) > 0 {
		text = fmt.Sprintf("its data is kept in %s, and %s", r.Data[len(r.Data)-1], text)
	}
	return text + "; to stop ramd and delete the node's files, run on that host: " + r.RemoveCommand()
}

// RemoveCommand returns the shell command that stops ramd and deletes its remaining files.
func (r Leftovers) RemoveCommand() string {
	dirs := []string{quoted(r.RamdDir)}
	for _, dir := range r.Data {
		if !strings.HasPrefix(dir, r.RamdDir+"/") {
			dirs = append(dirs, quoted(dir))
		}
	}
	return fmt.Sprintf("ramd stop --data-dir %s && rm -r %s", dirs[0], strings.Join(dirs, " "))
}

var plainWord = regexp.MustCompile(`^[A-Za-z0-9_./:@%+=,-]+$`)

// quoted quotes a word for the shell, if necessary.
func quoted(word string) string {
	if plainWord.MatchString(word) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}
