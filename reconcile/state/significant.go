package state

import (
	"fmt"
	"maps"
	"slices"

	"github.com/ramhq/ram/pg"
)

// Significant reports whether the second report differs from the first one so much that the leader
// should decide again at once. WAL positions, sizes and ages change all the time; the leader looks at
// them at intervals.
func Significant(a, b Report) bool {
	return a.Incarnation != b.Incarnation || a.RecordFormat != b.RecordFormat || a.SecretsVersion != b.SecretsVersion || a.KeyID != b.KeyID || a.PreviousKeyID != b.PreviousKeyID || a.CertificateProblem != b.CertificateProblem || poolerStateOf(a.Pooler) != poolerStateOf(b.Pooler) || poolerStateOf(a.ReadPooler) != poolerStateOf(b.ReadPooler) || hookOf(a) != hookOf(b) || !slices.Equal(a.Certificates, b.Certificates) || a.Listens != b.Listens || a.Serial != b.Serial || a.AppliedSerial != b.AppliedSerial ||
		a.WrittenSerial != b.WrittenSerial || a.LoadedSerial != b.LoadedSerial || a.StartedSerial != b.StartedSerial || a.UsedStartPermit != b.UsedStartPermit ||
		a.Data != b.Data || a.Retired != b.Retired || a.ReleasedTo != b.ReleasedTo || a.ShortOfSpace() != b.ShortOfSpace() || hasFullDisk(a) != hasFullDisk(b) || a.SpecFileProblem != b.SpecFileProblem || a.SlotProblem != b.SlotProblem || a.TLSVerified != b.TLSVerified || a.TLSProblem != b.TLSProblem || a.SyncEffectiveLSN != b.SyncEffectiveLSN ||
		(a.UnresponsiveFor > 0) != (b.UnresponsiveFor > 0) || (a.NotStreamingFor > StreamLossLimit) != (b.NotStreamingFor > StreamLossLimit) || !slices.Equal(a.Drift, b.Drift) || !slices.Equal(a.KeptDrift, b.KeptDrift) || !a.Rejected.Equal(b.Rejected) ||
		(a.PromotedByHand == nil) != (b.PromotedByHand == nil) || jobOf(a) != jobOf(b) || problemOf(a) != problemOf(b) || activityOf(a) != activityOf(b) || serverChanged(a.Server, b.Server, b.SyncEffectiveLSN)
}

// jobOf returns the part of a job's report whose changes are significant.
func jobOf(r Report) string {
	if r.Job == nil {
		return ""
	}
	return fmt.Sprintf("%d %s", r.Job.ID, r.Job.State)
}

func poolerStateOf(p *PoolerReport) PoolerReport {
	if p == nil {
		return PoolerReport{}
	}
	return PoolerReport{Problem: p.Problem, Port: p.Port, Held: p.Held}
}

func hookOf(r Report) HookReport {
	if r.PoolerHook == nil {
		return HookReport{}
	}
	return *r.PoolerHook
}

func problemOf(r Report) Problem {
	if r.Problem == nil {
		return Problem{}
	}
	return Problem{Step: r.Problem.Step, Text: r.Problem.Text, Impossible: r.Problem.Impossible}
}

func activityOf(r Report) StepKind {
	if r.Activity == nil {
		return ""
	}
	return r.Activity.Step
}

func serverChanged(a, b pg.Server, since pg.LSN) bool {
	return a.State != b.State || a.PID != b.PID || a.Guarded != b.Guarded || a.KillingOrphans != b.KillingOrphans || a.Recovery != b.Recovery || a.Timeline != b.Timeline ||
		a.Crashes != b.Crashes || (a.CrashRecoveryFor > 0) != (b.CrashRecoveryFor > 0) ||
		a.ReplayPending != b.ReplayPending || a.DamagedUpTo != b.DamagedUpTo ||
		a.AllWALRead != b.AllWALRead || receiverOf(a) != receiverOf(b) || !maps.Equal(a.Settings, b.Settings) || a.Defaults != b.Defaults ||
		!slices.Equal(a.PendingRestart, b.PendingRestart) || !slices.EqualFunc(a.Slots, b.Slots, sameSlot) || !slices.EqualFunc(a.LogicalSlots, b.LogicalSlots, sameSlot) ||
		!slices.EqualFunc(a.Senders, b.Senders, func(x, y pg.WALSender) bool {
			return x.Application == y.Application && x.State == y.State && (x.FlushLSN < since) == (y.FlushLSN < since)
		})
}

func sameSlot(a, b pg.Slot) bool { return a.Name == b.Name && a.WALStatus == b.WALStatus }

func receiverOf(s pg.Server) pg.WALReceiver {
	if s.Receiver == nil {
		return pg.WALReceiver{}
	}
	return *s.Receiver
}
