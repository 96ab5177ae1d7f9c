package clustercmd

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
)

func TestFollowedLogsShowEachLineAndWarningOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := ctltest.NewCluster(t, Commands)
		f.On("GET /logs", func(_ int, r *http.Request) (any, error) {
			resp := api.LogsResponse{Cursor: map[string]api.LogOffsets{"a": {"f": 2}}, Unread: []string{"node b"}}
			switch r.URL.Query().Get("cursor") {
			case "":
				resp.Lines = []api.LogLine{{Text: "first"}}
				resp.Cursor["a"]["f"] = 1
			case `{"a":{"f":1}}`:
				resp.Lines = []api.LogLine{{Text: "second\x1b[2J"}}
			}
			return resp, nil
		})
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		got := ctltest.Operator{Cluster: f}.Run(ctx, "logs", "--follow")
		for text, want := range map[string]int{"first": 1, "second": 1, "node b": 1, "\x1b": 0} {
			if got.Code != 0 || strings.Count(got.Stdout+got.Stderr, text) != want {
				t.Errorf("want %q %d times: %+v", text, want, got)
			}
		}
	})
}
