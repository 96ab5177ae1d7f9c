package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"strings"
)

var errNotConfirmed = errors.New("not confirmed: nothing was changed")

// Confirm asks the operator to type yes. Without a terminal it refuses.
func (a *App) Confirm(ctx context.Context, question string, autoApprove bool) error {
	return a.ConfirmWord(ctx, question+"\nType yes to confirm: ", "yes", autoApprove)
}

// ConfirmWord asks a question, and refuses unless the answer is exactly word.
func (a *App) ConfirmWord(ctx context.Context, question, word string, autoApprove bool) error {
	if autoApprove {
		return nil
	}
	if !a.Sys.InteractiveIn {
		return errors.New("cannot prompt for confirmation without a terminal, so nothing was changed: add --auto-approve to skip the prompt")
	}
	fmt.Fprint(a.HumanOut(), question)
	if a.answers == nil {
		a.answers = bufio.NewReader(a.Sys.Stdin)
	}
	in, answer := a.answers, make(chan string, 1)
	go func() { // ends with the process when nobody answers
		line, _ := in.ReadString('\n')
		answer <- strings.TrimSpace(line)
	}()
	select {
	case <-ctx.Done():
		fmt.Fprintln(a.HumanOut())
		return errNotConfirmed
	case text := <-answer:
		if text != word {
			return errNotConfirmed
		}
	}
	fmt.Fprintln(a.HumanOut())
	return nil
}
