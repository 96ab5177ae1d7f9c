package httpapi

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/cmd/internal/server/patroni"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/spec"
)

// stableFields lists the promised JSON fields of each type that the API shares with the rest of ram. All their other
// fields are internal, so a new one is not promised by accident. A stable route must reach no other struct outside the
// packages api and patroni.
//
// A released field can never be removed from this list: see examples/guides/stability.md.
var stableFields = map[string]string{
	"status.Status": `cluster revision converged paused raft primary term timeline nodes sites endpoint source
		scheduled_switchover failover operations upgrade logical_slots backups run awaiting_window blocked writes_wait
		no_primary survival warnings cluster_version conditions`,
	"state.Condition":   "code node subject severity since message remedy detail",
	"status.RaftStatus": "leader voters has_quorum",
	"status.NodeStatus": `name role state host port timeline lsn lag_bytes replay_lag_bytes upstream delay_seconds
		replay_paused sync healthy conditions unmet unfit incompatibilities disk_full pending_restart last_seen_ms reason
		zone tags ramd supported_cluster_version`,
	"status.Condition":      "type severity message",
	"readiness.Unmet":       "need peer message",
	"pg.Incompatibility":    "kind database name recorded_version actual_version index_count indexes",
	"status.SiteStatus":     "name active nodes lag_bytes lag_seconds",
	"status.EndpointStatus": "names address holder problem",
	"status.FailoverStatus": "kind old_primary target reason by since",
	"status.UpgradeStatus":  "from to fallback deadline",
	"status.BackupStatus":   "last last_verified count archive",
	"state.ArchiveReport":   "backlog bytes oldest_ns last last_at failure",
	"status.Replication":    "primary lsn sync_standbys synchronous standbys slots",
	"status.StandbyStatus": `node_id node receiver upstream lsn replay_lsn replay_paused stopped lag_bytes lag_seconds
		replay_lag_bytes sync healthy reason`,
	"status.SlotStatus":    "logical retained_bytes lag_bytes problem",
	"pg.Slot":              "name active restart_lsn plugin wal_status confirmed_lsn database",
	"survival.Row":         "kind name nodes outcome",
	"survival.LossOutcome": "failover commits data_loss",
	"state.Event":          "seq at kind severity node run message reason topic commit",
	"state.Reason":         "code message",

	"activity.Charts":     "start end step_seconds empty commits lag_bytes connections active waits marks",
	"activity.Series":     "values latest peak",
	"activity.WaitSeries": "name share",
	"activity.Mark":       "at kind text revision",

	"planner.Plan":         "format cluster base revision changes steps effects blocked warnings survival window summary",
	"planner.Change":       "action object drift attributes destroys",
	"planner.Attribute":    "action name old new sensitive",
	"planner.Step":         "id kind node summary reason disruption deferred destroys",
	"planner.Blocker":      "code node reason object rejected",
	"planner.Summary":      "create update destroy steps clones restarts writes_interrupted destructive outside_window",
	"planner.Effect":       "impact object text detail cleared",
	"state.WindowWait":     "window until",
	"state.Revision":       "number digest spec source by at message",
	"state.Run":            "id trigger by revision state started finished steps window",
	"state.RunStep":        "id kind node summary state started finished",
	"gitsync.Status":       "state reason url ref path commit head fetched_at",
	"gitsync.CommitStatus": "commit state reason revision",

	"state.Operation":           "id kind summary job by phase started finished outcome message warning",
	"state.Phase":               "summary cancel",
	"state.ScheduledSwitchover": "to from at by id",
	"dryrun.Preview":            "kind term primary to site reason rejections warnings loss",
	"dryrun.Loss":               "bytes at_most unknown text",

	"state.Job":            "repository node result",
	"state.JobResult":      "backup lsn timeline deleted",
	"state.JobReport":      "done total",
	"state.RecoveryTarget": "time lsn restore_point immediate",
	"state.CatalogBackup": `id name node started finished timeline start_lsn stop_lsn size stored added system_id major
		keep_until verified_at invalid`,
}

// opaqueTypes are the types whose values a client only passes from a response to a request.
var opaqueTypes = []reflect.Type{reflect.TypeFor[spec.Cluster](), reflect.TypeFor[planner.Base]()}

// opaque is the schema of opaqueTypes.
var opaque = object{{"type", "object"}, {"description", "Its content is internal: pass it on unchanged."}}

// isAPIType reports whether a struct exists only for the API. Its fields are stable unless they have the tag
// api:"internal".
func isAPIType(t reflect.Type) bool {
	return t.Name() == "" || t.PkgPath() == ownPackage || t.PkgPath() == reflect.TypeFor[patroni.Node]().PkgPath()
}

func isStableType(t reflect.Type) bool { return isAPIType(t) || stableFields[t.String()] != "" }

// stableFieldsOf returns the promised fields and the embedded structs of a struct. It fails the test if the struct is
// internal, or lacks a field that stableFields lists.
func stableFieldsOf(t *testing.T, of reflect.Type) (fields []reflect.StructField) {
	t.Helper()
	if !isStableType(of) {
		t.Fatalf(`a stable route reaches the internal type %v: tag the field that leads to it with api:"internal", `+
			"or list the type in stableFields", of)
	}
	missing := strings.Fields(stableFields[of.String()])
	for f := range of.Fields() {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		switch at := slices.Index(missing, name); {
		case name == "-" || !f.IsExported() && !f.Anonymous || f.Tag.Get("api") == "internal":
		case at >= 0:
			fields, missing = append(fields, f), slices.Delete(missing, at, at+1)
		case isAPIType(of) || f.Anonymous && name == "":
			fields = append(fields, f)
		}
	}
	if len(missing) > 0 {
		t.Fatalf("%v lacks the promised fields %q: restore them", of, missing)
	}
	return fields
}
