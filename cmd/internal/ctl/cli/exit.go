package cli

import "fmt"

// ExitCode is an error that sets the exit code without printing a message.
type ExitCode int

// Exit codes are a stable interface for scripts. ExitChanges is used only with --detailed-exitcode.
const (
	ExitDone    ExitCode = 0
	ExitError   ExitCode = 1
	ExitUsage   ExitCode = 2
	ExitChanges ExitCode = 2
)

func (c ExitCode) Error() string { return fmt.Sprintf("exit code %d", int(c)) }

// UsageError reports an invalid command line. The cluster was not changed.
type UsageError struct{ text string }

func (e UsageError) Error() string { return e.text }

// Usagef returns a [UsageError] with a formatted message.
func Usagef(format string, args ...any) error {
	return UsageError{fmt.Sprintf(format, args...)}
}
