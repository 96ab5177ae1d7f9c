package logs

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/reconcile/monitor/health"
)

func TestAWarningIsListedWhileItsProblemLasts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w Warnings
		var logged strings.Builder
		for _, step := range []struct {
			rule   string
			err    error
			wait   time.Duration
			want   []string
			logged int
		}{
			{"a new problem is only logged", errors.New("busy"), lastsAfter / 2, nil, 1},
			{"a repeated error is not logged", errors.New("busy"), lastsAfter / 2, []string{"no port: busy: free it"}, 1},
			{"another error replaces the text", errors.New("denied"), 0, []string{"no port: denied: free it"}, 2},
			{"success resolves it", nil, 0, nil, 2},
			{"a recurrence is new", errors.New("denied"), 0, nil, 3},
		} {
			w.Update(zerolog.New(&logged), step.err, "no port", "free it")
			time.Sleep(step.wait)
			if got, lines := health.List(w.Lasting()).Texts(), strings.Count(logged.String(), "\n"); !slices.Equal(got, step.want) || lines != step.logged {
				t.Errorf("%s: got %q and %d lines, want %q and %d", step.rule, got, lines, step.want, step.logged)
			}
		}
	})
}
