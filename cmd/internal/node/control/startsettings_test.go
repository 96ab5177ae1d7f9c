package control

import (
	"errors"
	"testing"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/reconcile/state"
)

// A postmaster that is killed during startup does not show that its settings are invalid.
func TestKilledStartIsRepeatedWithTheSameSettings(t *testing.T) {
	a := state.Assignment{
		Config: state.Config{
			Server:   state.Server{Version: 15},
			Settings: map[string]string{"max_connections": "200"},
		},
	}
	killed := &instance.StartError{Exit: guard.Exit{PID: 7, Signal: "killed"}}
	errExpired := errors.New("the lease has expired")
	for name, second := range map[string]error{"the server starts": nil, "the server may no longer start": errExpired} {
		t.Run(name, func(t *testing.T) {
			m := &Controller{Settings: &StartSettingsStore{env: local.Environment{StateDir: t.TempDir()}}}
			if err := m.Settings.setStartSettings(StartSettings{LastStarted: map[string]string{"max_connections": "100"}}); err != nil {
				t.Fatal(err)
			}
			starts := 0
			err := m.retryStart(t.Context(), nil, a, killed, func() error { starts++; return second })
			if !errors.Is(err, second) || starts != 1 {
				t.Errorf("got %d starts and error %v, want one start and its result", starts, err)
			}
			if rejected := m.Settings.Saved().Rejected; rejected != nil {
				t.Errorf("rejected the settings: %+v", rejected)
			}
		})
	}
}
