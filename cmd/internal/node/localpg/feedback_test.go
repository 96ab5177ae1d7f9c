package localpg

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
)

func TestOnlyANodeThatStaysDisconnectedLosesItsFeedback(t *testing.T) {
	var p PrimaryWAL
	var released []string
	release := func(_ context.Context, slot string) error {
		released = append(released, slot)
		return nil
	}
	for i := range time.Duration(3) {
		slots := []pg.Slot{{Name: "barman"}, {Name: "ram_lost"}, {Name: "ram_returns", Active: i == 1}}
		p.releaseRows(t.Context(), release, pg.Server{Slots: slots}, time.Unix(1e9, 0).Add(i*feedbackGrace/2))
	}
	if want := []string{"ram_lost"}; !slices.Equal(released, want) {
		t.Errorf("got %q, want %q", released, want)
	}
}
