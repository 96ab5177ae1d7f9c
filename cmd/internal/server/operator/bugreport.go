package operator

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/buildinfo"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// BugReport implements api.LogService. It does not require a leader. It omits the logs of PostgreSQL and the pooler,
// which can contain statements and data.
func (s *LogService) BugReport(ctx context.Context) (api.BugReport, error) {
	current, err := s.status.Status(ctx)
	if err != nil {
		return api.BugReport{}, err
	}
	rec := s.store.Record()
	// An empty name selects all members.
	nodes, err := selectMembers(rec, "")
	if err != nil {
		return api.BugReport{}, err
	}
	masked, redactor, err := publishableSpec(rec)
	if err != nil {
		return api.BugReport{}, err
	}
	report := api.BugReport{Files: map[string]string{}}
	for name, document := range map[string]any{
		"spec.json":      masked,
		"status.json":    current,
		"events.json":    rec.Events,
		"decisions.json": rec.Decisions,
	} {
		text, err := mapStrings(document, func(_, text string) string { return redactor.Redact(text) })
		if err != nil {
			return api.BugReport{}, fmt.Errorf("encode %s: %w", name, err)
		}
		report.Files[name] = string(text) + "\n"
	}

	versions := fmt.Sprintf("collected by ramd %s on %s/%s\n", buildinfo.String(), runtime.GOOS, runtime.GOARCH)
	for _, node := range nodes {
		versions += fmt.Sprintf("ramd on %s: %s\n", node, rec.Members[node].Ramd)
	}
	report.Files["versions.txt"] = versions

	for i, log := range s.logsOf(ctx, nodes, api.LogsRequest{Source: api.LogRamd, Limit: api.MaxLogLines}) {
		var text strings.Builder
		for _, unread := range log.Unread {
			fmt.Fprintln(&text, "could not read", unread)
		}
		for _, line := range log.Lines {
			fmt.Fprintln(&text, line.At.UTC().Format(time.RFC3339Nano), line.Text)
		}
		report.Files["ramd-"+nodes[i]+".log"] = redactor.Redact(text.String())
		report.Unread = append(report.Unread, log.Unread...)
	}
	return report, nil
}

// unpublishedKeys are the JSON keys in a spec whose values viewers may read, but that may contain a credential without
// looking like one.
var unpublishedKeys = []string{"url", "command", "hold", "resume", "password", spec.ArchiveCommand, "restore_command"}

// minUnpublished is the length in bytes from which such a value is also removed from messages. Shorter arguments of
// commands are common words.
const minUnpublished = 8

// publishableSpec returns the current spec as JSON without any value that may be a secret. The redactor removes such
// values of all stored revisions from text.
func publishableSpec(rec *state.Record) (json.RawMessage, *spec.Redactor, error) {
	redactor := rec.SensitiveValues().Redactor()
	mask := func(key, text string) string {
		if !slices.Contains(unpublishedKeys, key) && !spec.LooksSecret(key, text) {
			return text
		}
		if len(text) >= minUnpublished {
			redactor.Add(text)
		}
		return spec.Masked(text)
	}
	// The results are discarded: mask adds the values of earlier revisions to the redactor.
	for revision := range rec.RevisionsBackward() {
		if _, err := mapStrings(revision.Spec, mask); err != nil {
			return nil, nil, err
		}
	}
	masked, err := mapStrings(rec.Spec.Redacted(), mask)
	return masked, redactor, err
}

// mapStrings returns a document as indented JSON, with each string value replaced by the result of f. key is that of the
// value, or of the list that contains it.
func mapStrings(document any, f func(key, text string) string) (json.RawMessage, error) {
	encoded, err := json.Marshal(document)
	if err != nil {
		return nil, err
	}
	var tree any
	decoder := json.NewDecoder(bytes.NewReader(encoded))
	decoder.UseNumber()
	if err := decoder.Decode(&tree); err != nil {
		return nil, err
	}
	var visit func(key string, value any) any
	visit = func(key string, value any) any {
		switch value := value.(type) {
		case string:
			return f(key, value)
		case []any:
			for i, item := range value {
				value[i] = visit(key, item)
			}
		case map[string]any:
			for name, member := range value {
				value[name] = visit(name, member)
			}
		}
		return value
	}
	return json.MarshalIndent(visit("", tree), "", "  ")
}
