package ramd

import (
	"flag"
	"fmt"
	"io"

	"github.com/ramhq/ram/pg/backup/wal"
)

// walCommand archives or restores a WAL file through this node's running ramd. PostgreSQL runs it for each file, as its
// archive_command and restore_command.
const walCommand = "wal"

const walUsage = `usage: ramd wal push --socket PATH FILE
       ramd wal fetch --socket PATH [--strict] FILE TO`

// runWAL runs "ramd wal push" and "ramd wal fetch". They are not cobra commands, because PostgreSQL
// defines their exit codes and because they are started very often.
func runWAL(args []string, stderr io.Writer) int {
	if len(args) == 0 {
		fmt.Fprintln(stderr, walUsage)
		return exitUsage
	}
	flags := flag.NewFlagSet("ramd wal "+args[0], flag.ContinueOnError)
	flags.SetOutput(stderr)
	flags.Usage = func() { fmt.Fprintln(stderr, walUsage) }
	socket := flags.String("socket", "", "socket of the ramd on this node")
	strict := flags.Bool("strict", false,
		"if the archive cannot be reached, stop PostgreSQL instead of reporting that the file does not exist")
	if flags.Parse(args[1:]) != nil {
		return exitUsage
	}
	switch files := flags.Args(); {
	case *socket == "":
	case args[0] == "push" && len(files) == 1:
		return wal.PushVia(*socket, files[0], stderr)
	case args[0] == "fetch" && len(files) == 2:
		return wal.FetchVia(*socket, files[0], files[1], *strict, stderr)
	}
	flags.Usage()
	return exitUsage
}
