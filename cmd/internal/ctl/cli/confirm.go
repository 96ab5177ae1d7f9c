package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"strings"
)

var errNotConfirmed = errors.New("not confirmed: nothing was changed")

// Confirm prompts the operator to type "yes". It returns errors as [App.ConfirmWord] does.
func (a *App) Confirm(ctx context.Context, question string) error {
	return a.ConfirmWord(ctx, question+"\nType yes to confirm: ", "yes")
}

// ConfirmWord prints question and reads one line. It returns an error if the line is not word, standard input is not a
// terminal, or ctx is canceled. With --auto-approve, it returns nil without prompting.
func (a *App) ConfirmWord(ctx context.Context, question, word string) error {
	if a.AutoApprove {
		return nil
	}
	if !a.Sys.InteractiveIn {
		return errors.New("cannot prompt for confirmation without a terminal, so nothing was changed: " +
			"add --auto-approve to skip the prompt")
	}
	if line, err := a.Prompt(ctx, question); err != nil || line != word {
		return errNotConfirmed
	}
	fmt.Fprintln(a.HumanOut())
	return nil
}

// Prompt prints question, and returns one line of standard input without surrounding space. It returns an error at the
// end of the input, or if ctx is canceled; it must not be called again after that.
func (a *App) Prompt(ctx context.Context, question string) (string, error) {
	fmt.Fprint(a.HumanOut(), question)
	if a.input == nil {
		a.input = bufio.NewReader(a.Sys.Stdin)
	}
	lines := make(chan string, 1)
	go func() { // blocks until the process exits if there is no input
		line, _ := a.input.ReadString('\n')
		lines <- line
	}()
	select {
	case <-ctx.Done():
		fmt.Fprintln(a.HumanOut())
		return "", ctx.Err()
	case line := <-lines:
		if line == "" { // an empty line would have its newline
			return "", errors.New("the input has ended")
		}
		return strings.TrimSpace(line), nil
	}
}
