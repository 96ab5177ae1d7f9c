package extraction

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/server/operator"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/backups/extraction"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// service starts extractions, and transfers their dumps.
type service struct {
	core  operator.Core
	calls Calls
}

// Extract implements api.ExtractService.
func (s *service) Extract(ctx context.Context, r api.ExtractRequest) (api.ExtractResponse, error) {
	return operator.AfterPruning(ctx, s.core.Store, r, s.start)
}

func (s *service) start(ctx context.Context, r api.ExtractRequest) (api.ExtractResponse, error) {
	rec := s.core.Store.Record()
	if err := operator.CheckJob(rec, r.Node); err != nil {
		return api.ExtractResponse{}, err
	}
	e, err := extractionOf(rec, r)
	if err != nil {
		return api.ExtractResponse{}, api.Errorf(http.StatusBadRequest, "%s", err)
	}
	plan, err := s.planExtraction(ctx, rec, r, e)
	if err != nil || r.DryRun {
		return plan, err
	}
	started, err := s.core.BeginJob(ctx, plan.Job)
	if err != nil {
		return plan, err
	}
	plan.Job = *started.Operation.Job
	return plan, nil
}

// extractionOf returns an extraction with the source and destination names of a request. The default database is the
// spec's only one apart from pg.Database, or pg.Database if it declares no other.
func extractionOf(rec *state.Record, r api.ExtractRequest) (e state.Extraction, err error) {
	// The block of pg.Database usually only declares an extension.
	isBuiltIn := func(db spec.Database) bool { return db.Name == pg.Database }
	database, declared := pg.Database, slices.DeleteFunc(slices.Clone(rec.Spec.Databases), isBuiltIn)
	if len(declared) > 0 {
		database = declared[0].Name
	}
	e.Object, e.As, err = r.Names(database)
	if err != nil {
		return e, err
	}
	if r.Database == "" && len(declared) > 1 {
		return e, fmt.Errorf("the spec has %d databases: name one with --database", len(rec.Spec.Databases))
	}
	return e, nil
}

// planExtraction chooses the backup and the node. A target outside the recovery range is rejected. The WAL files are
// listed but not read: if one turns out to be damaged, the job fails without having changed anything.
func (s *service) planExtraction(
	ctx context.Context, rec *state.Record, r api.ExtractRequest, e state.Extraction,
) (api.ExtractResponse, error) {
	chosen, err := s.core.ChooseRecovery(ctx, rec, r.Repository, r.Backup, r.Target)
	if err != nil {
		return api.ExtractResponse{}, err
	}
	defer chosen.Repository.Close()
	plan := api.ExtractResponse{
		Backup: chosen.Info, Warnings: chosen.Warnings,
		Size: pg.Bytes(chosen.Entry.Size), Download: pg.Bytes(chosen.Entry.Stored), DownloadWAL: chosen.WAL,
	}
	// Without a target the operator expects current data. UntilNow is set if the WAL can be archived up to the present.
	if r.Target == (state.RecoveryTarget{}) && !chosen.Range.UntilNow {
		plan.Warnings = append(plan.Warnings, staleWarning(chosen.Range))
	}
	rec, obs := s.core.Store.Record(), s.core.Leader.Observed() // reading the repository may have taken a while
	primary := obs.Nodes[rec.Primary].Report
	if !e.IsDump() {
		plan.Warnings = append(plan.Warnings, extraction.SpaceWarnings(rec, obs, plan.Size)...)
	}
	e.Source = state.RestoreSource{
		Repository: chosen.RepositoryName, Backup: chosen.Entry.ID, Target: r.Target, Timeline: chosen.Timeline,
	}
	if chosen.Range.UntilNow && !r.Target.Immediate {
		// This makes the job have the primary archive its latest WAL first. Immediate, the end of the backup, needs
		// none.
		e.Source.ArchivedUpTo = primary.Server.LSN
	}
	plan.Job = state.Job{
		Kind: state.JobExtract, Repository: chosen.RepositoryName, Backup: chosen.Entry.ID, Extraction: &e,
		By: r.By, Attempt: 1,
	}
	plan.Job.Node, e.DiskLimit, err = extraction.Place(rec, obs, plan.Size, r.Node, r.DiskLimit)
	if err != nil {
		return api.ExtractResponse{}, operator.Conflict(err)
	}
	if plan.Size > e.DiskLimit {
		plan.Warnings = append(plan.Warnings, fmt.Sprintf("the backup exceeds the disk limit, so the extraction fails "+
			"unless node %s has FUSE", plan.Job.Node))
	}
	if err := rec.AdmitJob(plan.Job); err != nil {
		return api.ExtractResponse{}, operator.Conflict(err)
	}
	return plan, nil
}

// staleWarning returns the warning for an extraction without a target whose recovery range ends before the present.
func staleWarning(window *api.RecoveryRange) string {
	text := fmt.Sprintf("the result will lack changes after about %s, where the usable WAL ends at LSN %s",
		window.Until.UTC().Format(time.RFC3339), window.To)
	if window.Gap != "" {
		text += fmt.Sprintf("; WAL file %s is missing", window.Gap)
	}
	return text
}

// ReadDump implements api.ExtractService.
func (s *service) ReadDump(ctx context.Context, r api.DumpRequest) (chunk api.DumpChunk, err error) {
	err = s.onDumpNode(ctx, r.Operation, func(ctx context.Context, node string) (err error) {
		chunk, err = s.calls.ReadDump(ctx, node, r)
		return err
	})
	return chunk, err
}

// DeleteDump implements api.ExtractService.
func (s *service) DeleteDump(ctx context.Context, r api.DeleteDumpRequest) error {
	return s.onDumpNode(ctx, r.Operation, func(ctx context.Context, node string) error {
		_, err := s.calls.DeleteDump(ctx, node, r.Operation)
		return err
	})
}

// dumpTimeout limits the transfer of one chunk of a dump between members.
const dumpTimeout = 45 * time.Second

// onDumpNode makes a call to the node on which a job has written a dump. The error has status 404 if there is no such
// dump, and otherwise 409.
func (s *service) onDumpNode(
	ctx context.Context, id uint64, call func(ctx context.Context, node string) error,
) error {
	op, _ := s.core.Store.Record().Operation(id)
	job := op.Job
	if job == nil || job.Result.SHA256 == "" {
		return api.Errorf(http.StatusNotFound, "operation %d has not written a dump: see ramctrl operation list", id)
	}
	ctx, cancel := context.WithTimeout(ctx, dumpTimeout)
	defer cancel()
	err := call(ctx, job.Node)
	if err == nil || api.HasStatus(err, http.StatusNotFound) {
		return err
	}
	return api.Errorf(http.StatusConflict, "node %s: %s", job.Node, err)
}
