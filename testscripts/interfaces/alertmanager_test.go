package interfaces

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// postedAlert is an alert in Alertmanager's API and in its webhooks, which add Status.
type postedAlert struct {
	Labels map[string]string `json:"labels"`
	EndsAt time.Time         `json:"endsAt"`
	Status string            `json:"status,omitempty"`
}

// page is a notification of the receiver on-call. Paging services open one incident for each GroupKey.
type page struct {
	GroupKey string        `json:"groupKey"`
	Alerts   []postedAlert `json:"alerts"`
}

// startAlertmanager runs Alertmanager with the example configuration, and returns the URL for alerts and the pages.
func startAlertmanager(t *testing.T) (url string, pages <-chan page) {
	received := make(chan page, 100)
	onCall := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var p page
		if err := json.NewDecoder(r.Body).Decode(&p); err == nil {
			received <- p
		}
	}))
	t.Cleanup(onCall.Close)
	dir := t.TempDir()
	config := filepath.Join(dir, "alertmanager.yml")
	cluster.WriteFile(t, config, strings.Replace(readExample(t, "alertmanager.yml"), "http://localhost:8000", onCall.URL, 1))
	address := net.JoinHostPort("127.0.0.1", strconv.Itoa(pgtest.FreePort(t)))
	testenv.Start(t, exec.Command("prometheus-alertmanager", "--config.file="+config, "--storage.path="+dir,
		"--web.listen-address="+address, "--cluster.listen-address="))
	url = "http://" + address + "/api/v2/alerts"
	testenv.Await(t, func() error { return postAlerts(url, []postedAlert{}) })
	return url, received
}

func postAlerts(url string, alerts []postedAlert) error {
	body, err := json.Marshal(alerts)
	if err != nil {
		return err
	}
	response, err := http.Post(url, "application/json", bytes.NewReader(body))
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("post alerts: %s", response.Status)
	}
	return nil
}

func TestAnOutagePagesWhileAnotherAlertIsFiring(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	cluster.NeedPrograms(t, "prometheus-alertmanager")
	t.Parallel()
	url, pages := startAlertmanager(t)
	const outage = 2 * time.Minute

	// fire sends one critical alert for each cluster, and returns the group in which each has paged while it lasted.
	fire := func(byCluster map[string]map[string]string, lasts time.Duration) (groups map[string]string) {
		var alerts []postedAlert
		for name, labels := range byCluster {
			labels["cluster"] = name
			labels["severity"] = "critical"
			alerts = append(alerts, postedAlert{Labels: labels, EndsAt: time.Now().Add(lasts)})
		}
		if err := postAlerts(url, alerts); err != nil {
			t.Fatal(err)
		}
		groups = map[string]string{}
		for ended := time.After(outage); len(groups) < len(byCluster); {
			select {
			case <-ended:
				t.Fatalf("of the alerts %v, only these have paged: %v", byCluster, groups)
			case p := <-pages:
				for _, a := range p.Alerts {
					if name := a.Labels["cluster"]; a.Status == "firing" && maps.Equal(a.Labels, byCluster[name]) {
						groups[name] = p.GroupKey
					}
				}
			}
		}
		return groups
	}
	// The first two clusters are monitored by Prometheus, and the third has a notify block.
	lostStandby := fire(map[string]map[string]string{
		"lost":     {"alertname": "RamConditionError", "code": "node_unreachable", "peer": "b"},
		"blocked":  {"alertname": "RamConditionError", "code": "node_unreachable", "peer": "b"},
		"notifies": {"alertname": "RamdEvent", "event": "7", "kind": "node", "node": "b"},
	}, time.Hour)
	lostPrimary := fire(map[string]map[string]string{
		"lost":     {"alertname": "RamNoPrimary"},
		"blocked":  {"alertname": "RamConditionError", "code": "writes_blocked"},
		"notifies": {"alertname": "RamdEvent", "event": "8", "kind": "health"},
	}, outage)
	for name, group := range lostPrimary {
		if group == lostStandby[name] {
			t.Errorf("the outage of cluster %s only updates the incident of its standby", name)
		}
	}
}
