package clustercmd

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/reconcile/state"
)

func TestSecretsRotateUsesNewToken(t *testing.T) {
	for typed, code := range map[string]int{"yes\n": 0, "no\n": 1} {
		synctest.Test(t, func(t *testing.T) {
			f := ctltest.NewCluster(t, SecretsCommands)
			f.OtherToken = "new"
			f.Always("GET /status", ctltest.Status())
			f.Always("POST /secrets/rotate", api.RotationStarted{Operation: 7, AdminToken: "new"})
			f.On("GET /operations/7", func(before int, r *http.Request) (any, error) {
				if before < 3 || api.SecretIn(r) != "new" {
					return nil, ctltest.HTTPError{Status: http.StatusUnauthorized, Message: "old token"}
				}
				return ctltest.Operation7(state.OutcomeDone), nil
			})
			got := ctltest.Typing(f, typed).Run(t.Context(), "secrets", "rotate")
			if got.Code != code || f.Made("POST /secrets/rotate") != 1-code || strings.Contains(got.Stdout, "new\n") {
				t.Errorf("%q: %+v", typed, got)
			}
		})
	}
}
