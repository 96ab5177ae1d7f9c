package api

import (
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/state/access"
)

// Only an admin may accept a loss of data. This table has each POST route that a lesser role may use, and the fields of
// its request; "!" marks those that need an admin. Before you add an entry, check that it cannot discard a commit, a
// backup or a consumer's position. If that depends on the cluster state, the service calls RequireAdmin.
var requestsBelowAdmin = map[string]string{
	"/plan":                            "spec now",
	"/backup/retention":                "schedule keep",
	"/log-level":                       "node component level",
	"/replication/stop":                "node_id", // rejected if commits need the standby
	"/replication/start":               "node_id",
	"/sessions/{node}/{pid}/cancel":    "started state_changed", // rejected for a commit that awaits a standby
	"/sessions/{node}/{pid}/terminate": "started state_changed",
	"/operations/cancel":               "id dry_run", // depends on the kind
	"/upgrade/minor":                   "dry_run now confirmed",
	"/source/sync":                     "retry", // a destructive commit still awaits an admin's approval
	"/source/suspend":                  "for reason",
	"/source/resume":                   "", // depends on whether it ends an override
	"/restart":                         "nodes restore full_copy",
	"/reload":                          "nodes restore full_copy",
	"/reinit":                          "nodes restore full_copy", // depends on the node's data
	"/reserve":                         "node for_ns accept_downtime dry_run",
	"/reserve/end":                     "node",
	"/pause":                           "reason",
	"/resume":                          "primary !old_primary_stopped", // depends on whether it begins a failover
	"/notify/test":                     "notify",
	"/failover":                        "to site !accept_data_loss !old_primary_stopped !force cold_cache at term",
	"/switchover":                      "to site !accept_data_loss !old_primary_stopped !force cold_cache at term",
	"/switchover/cancel":               "",
	"/backup":                          "schedule repository from name full backup_name node_id",
	"/backup/verify":                   "repository backup quick all node",
	"/backup/point":                    "name",
}

func TestEveryRequestBelowAdminIsReviewed(t *testing.T) {
	found := map[string]string{}
	for _, route := range Routes {
		if route.Method != http.MethodPost || route.Role == Admin {
			continue
		}
		var names []string
		for _, field := range reflect.VisibleFields(route.Request) {
			name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			if field.Type.Kind() == reflect.Bool && needsAdmin(t, route, `{"`+name+`": true}`) {
				name = "!" + name
			}
			if name != "by" {
				names = append(names, name)
			}
		}
		found[route.Path] = strings.Join(names, " ")
	}
	if diff := cmp.Diff(requestsBelowAdmin, found); diff != "" {
		t.Errorf("review the change, and update requestsBelowAdmin (-reviewed +found):\n%s", diff)
	}
}

// needsAdmin reports whether a request body is forbidden for an operator. An admin must be permitted to send it.
func needsAdmin(t *testing.T, route Route, body string) bool {
	decode := func(role access.Role) error {
		ctx := WithHolder(t.Context(), access.Holder{Token: "ann", Role: role})
		request := httptest.NewRequestWithContext(ctx, http.MethodPost, "/", strings.NewReader(body))
		return decodeBody(request, reflect.New(route.Request).Interface())
	}
	if err := decode(Admin); err != nil {
		t.Errorf("%s %s: %v", route.Path, body, err)
	}
	err := decode(Operator)
	return err != nil && HTTPStatus(err) == http.StatusForbidden
}
