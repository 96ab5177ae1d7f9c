package failovercmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/pg/base/strictjson"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/state"
)

func (a app) explainCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "explain [EVENT|FILE]",
		Short: "Explain how the primary was chosen",
		Long: `Explain a failover decision: why a new primary was needed, which node was
chosen, what data may have been lost, and why each other node was not chosen.
EVENT is the number of a failover or switchover event (see
"ramctrl events -o json"). Without EVENT, show the latest decision or, during a
failover, what the cluster is waiting for.

With -o json, print the full input and result of the decision. To replay the
decision offline, pass that output, or only its "input" field, as FILE; use -
for standard input. The exit code is 1 if the result differs from the saved one.`,
		Example: `  ramctrl failover explain
  ramctrl failover explain 41
  ramctrl failover explain 41 -o json > choice.json && ramctrl failover explain choice.json`,
		Args: cobra.MaximumNArgs(1),
	}
	cmd.RunE = a.Do(func(ctx context.Context, _ *cobra.Command, args []string) error {
		if len(args) == 0 {
			// Event 0 selects the latest decision, or the one in progress.
			return a.explainEvent(ctx, 0)
		}
		if event, err := strconv.ParseUint(args[0], 10, 64); err == nil {
			if event == 0 {
				return cli.Usagef("there is no event 0: omit the number to explain the latest decision")
			}
			return a.explainEvent(ctx, event)
		}
		return a.explainFile(args[0])
	})
	return cmd
}

func (a app) explainEvent(ctx context.Context, event uint64) error {
	client, err := a.Client()
	if err != nil {
		return err
	}
	choice, err := client.Decision(ctx, event)
	if err != nil {
		return err
	}
	return a.Show(choice, render.Choice(choice, a.Style()))
}

// replayOutput is the JSON output of explain FILE.
type replayOutput struct {
	Format int `json:"format"`
	// Same reports whether the replayed decision matches the saved one. It is nil if the file has no decision.
	Same     *bool               `json:"same,omitempty"`
	Input    state.FailoverInput `json:"input"`
	Decision state.Decision      `json:"decision"`
	// Saved is the decision in the file. It is set only if it differs from Decision.
	Saved *state.Decision `json:"saved,omitempty"`
}

// explainFile replays the decision saved in a file.
func (a app) explainFile(path string) error {
	choice, hasDecision, err := a.readDecision(path)
	if err != nil {
		return err
	}
	saved := choice.Decision
	choice.Decision = failover.ChoosePrimary(choice.Input)
	same := sameOutcome(saved, choice.Decision)
	out := replayOutput{Format: cli.OutputFormat, Input: choice.Input, Decision: choice.Decision}
	if hasDecision {
		out.Same = &same
	}
	if hasDecision && !same {
		out.Saved = &saved
	}
	if err := a.Show(out, render.Choice(choice, a.Style())); err != nil {
		return err
	}
	switch {
	case hasDecision && !same:
		return fmt.Errorf("the result differs from the one in the file, which is: %s. The file was edited, "+
			"or was written by another version of ram", decisionLine(saved))
	case hasDecision && !a.JSON():
		a.Info("\nThe result is the same as in the file.")
	}
	return nil
}

// sameOutcome compares two decisions without their explanations, whose wording may differ between versions.
func sameOutcome(a, b state.Decision) bool {
	sameChoice := a.Term == b.Term && a.Chosen == b.Chosen
	sameMethod := a.PromoteDiverged == b.PromoteDiverged && a.AwaitReplay == b.AwaitReplay
	sameRisk := (a.PossibleLoss == "") == (b.PossibleLoss == "")
	return sameChoice && sameMethod && sameRisk
}

func decisionLine(v state.Decision) string {
	if v.Chosen == "" {
		return v.Reason
	}
	return fmt.Sprintf("node %s, %s", v.Chosen, v.Reason)
}

// readDecision reads a file that contains the output of explain -o json, or only the "input" field of that output.
// hasDecision reports whether the file includes a decision.
func (a app) readDecision(path string) (choice api.DecisionResponse, hasDecision bool, err error) {
	var text []byte
	if path == "-" {
		text, err = io.ReadAll(a.Sys.Stdin)
	} else {
		text, err = os.ReadFile(path)
	}
	if err != nil {
		return choice, false, fmt.Errorf("could not read the saved decision: %w; EVENT is a number, "+
			"and FILE the output of ramctrl failover explain -o json", err)
	}
	var keys map[string]json.RawMessage
	if json.Unmarshal(text, &keys) != nil {
		return choice, false, errNotADecision(path)
	}
	into := any(&choice)
	if _, whole := keys["input"]; !whole {
		into = &choice.Input
	}
	if invalid, ok := errors.AsType[*strictjson.Error](strictjson.Decode(text, into)); ok {
		return choice, false, fmt.Errorf("%w (%w)", errNotADecision(path), invalid.Cause)
	}
	_, hasDecision = keys["decision"]
	return choice, hasDecision, checkInput(path, choice.Input)
}

// checkInput rejects an input that no cluster could have produced.
func checkInput(path string, in state.FailoverInput) error {
	switch {
	case in.Format > state.FailoverFormat:
		return fmt.Errorf("%s was saved by a newer ramctrl: use that version", path)
	case in.Format == 0 || in.Term == 0 || in.OldPrimary.Node == "":
		return errNotADecision(path)
	}
	for _, s := range in.SyncSets {
		if s.K < 0 {
			return fmt.Errorf("%s requires %d synchronous standbys: the file was edited", path, s.K)
		}
	}
	return nil
}

func errNotADecision(path string) error {
	return fmt.Errorf("%s is not the output of ramctrl failover explain -o json: specify such a file or an event number", path)
}
