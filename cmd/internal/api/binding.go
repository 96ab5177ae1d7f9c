package api

import (
	"bytes"
	"context"
	"errors"
	"io"
	"maps"
	"mime"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/strictjson"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/state"
)

// CheckQuery returns an *Error with status 400 if the query string is malformed or has unknown parameters, which would
// otherwise be silently ignored.
func (r Route) CheckQuery(request *http.Request) error {
	query, err := url.ParseQuery(request.URL.RawQuery)
	if err != nil {
		return Errorf(http.StatusBadRequest, "invalid query string: %s", err)
	}
	for _, name := range slices.Sorted(maps.Keys(query)) {
		switch {
		case len(r.Query) == 0:
			return Errorf(http.StatusBadRequest, "unknown parameter %q: this request takes none in its URL", name)
		case !slices.Contains(r.Query, name):
			return Errorf(http.StatusBadRequest, "unknown parameter %q: this request takes %s", name, strings.Join(r.Query, ", "))
		}
	}
	return nil
}

// selector returns a function that selects the service of type S from a Backend. It panics if Backend has no field of
// that type, so a wrong route fails when the package is initialized.
func selector[S any]() func(Backend) S {
	for _, field := range reflect.VisibleFields(reflect.TypeFor[Backend]()) {
		if field.Type == reflect.TypeFor[S]() {
			return func(b Backend) S { return reflect.ValueOf(b).FieldByIndex(field.Index).Interface().(S) }
		}
	}
	panic("api: Backend has no field of type " + reflect.TypeFor[S]().String())
}

// query completes a GET route whose function parses the URL itself. Here and in the functions below, S is the type of a
// service in Backend.
func query[S, Out any](f func(S, *http.Request) (Out, error), route Route) getQuery[Out] {
	service := selector[S]()
	route.Method = http.MethodGet
	route.Response = reflect.TypeFor[Out]()
	route.Call = func(b Backend, r *http.Request) (any, error) {
		out, err := f(service(b), r)
		// Encode an empty list as [], not null, so that clients need no special case.
		if list := reflect.ValueOf(&out).Elem(); list.Kind() == reflect.Slice && list.IsNil() {
			list.Set(reflect.MakeSlice(list.Type(), 0, 0))
		}
		return out, err
	}
	return getQuery[Out]{route}
}

// read completes a route without parameters.
func read[S, Out any](f func(S, context.Context) (Out, error), route Route) Get[Out] {
	return Get[Out](query(func(s S, r *http.Request) (Out, error) { return f(s, r.Context()) }, route))
}

// numbered completes a route whose argument is the {number} in the path.
func numbered[S, Out any](f func(S, context.Context, uint64) (Out, error), route Route) GetNumbered[Out] {
	serve := func(s S, r *http.Request) (out Out, err error) {
		n, err := pathNumber(r)
		if err != nil {
			return out, err
		}
		return f(s, r.Context(), n)
	}
	return GetNumbered[Out](query(serve, route))
}

func pathNumber(r *http.Request) (uint64, error) {
	n, err := strconv.ParseUint(r.PathValue("number"), 10, 64)
	if err != nil {
		return 0, Errorf(http.StatusBadRequest, "%q is not a number", r.PathValue("number"))
	}
	return n, nil
}

// queryNumber parses a query parameter that is an unsigned number of the given size in bits.
func queryNumber(q url.Values, name string, bits int, byDefault uint64) (uint64, error) {
	if q.Get(name) == "" {
		return byDefault, nil
	}
	n, err := strconv.ParseUint(q.Get(name), 10, bits)
	if err != nil {
		return 0, Errorf(http.StatusBadRequest, "%s: %q is not a number", name, q.Get(name))
	}
	return n, nil
}

// queryTime parses a query parameter that is a time. The default is the zero time.
func queryTime(q url.Values, name string) (time.Time, error) {
	t, err := time.Parse(time.RFC3339, q.Get(name))
	if err != nil && q.Get(name) != "" {
		return t, Errorf(http.StatusBadRequest,
			"%s must be an RFC 3339 time, such as 2026-01-31T03:00:00Z, not %q", name, q.Get(name))
	}
	return t, nil
}

const (
	// MaxBody limits a request's body, in bytes. A spec of a thousand nodes is much smaller.
	MaxBody = 16 << 20
	// maxDiscarded limits how much of a rejected body is drained. A client that is still sending when the connection
	// closes never sees the error.
	maxDiscarded = 64 << 20
)

// body completes a route with a JSON body. An empty body decodes to the zero value.
func body[S, In, Out any](f func(S, context.Context, In) (Out, error), route Route) Post[In, Out] {
	serve := func(s S, r *http.Request) (out Out, err error) {
		var in In
		if err := decodeBody(r, &in); err != nil {
			return out, err
		}
		return f(s, r.Context(), in)
	}
	return rawBody[In](serve, route)
}

// rawBody completes a route whose function decodes the body, of type In, itself.
func rawBody[In, S, Out any](f func(S, *http.Request) (Out, error), route Route) Post[In, Out] {
	route = query(f, route).route
	route.Method = http.MethodPost
	route.Request = reflect.TypeFor[In]()
	return Post[In, Out]{route}
}

// UnknownFieldError wraps the *Error for a request with a field that this version of ramd lacks.
type UnknownFieldError struct{ error }

// Unwrap returns the *Error.
func (e UnknownFieldError) Unwrap() error { return e.error }

// decodeBody decodes a JSON request body into the struct that in points to, and adds the name of the token to the
// struct's By field. If the body is empty, only By is set. An unknown field at any depth is an error, so that a ramd
// never executes a part of a newer client's request. A node that forwards a request does not decode it. A field that
// needs the role admin is an error for other senders; see authorizeFields.
func decodeBody(r *http.Request, in any) error {
	if sent := r.Header.Get("Content-Type"); sent != "" {
		if kind, _, err := mime.ParseMediaType(sent); err != nil || kind != "application/json" {
			_, _ = io.CopyN(io.Discard, r.Body, maxDiscarded)
			return Errorf(http.StatusUnsupportedMediaType,
				"the request has the content type %q: send JSON, with the header Content-Type: application/json", sent)
		}
	}
	text, err := readBody(r)
	if err != nil {
		return err
	}
	if len(bytes.TrimSpace(text)) > 0 {
		if invalid, ok := errors.AsType[*strictjson.Error](strictjson.Decode(text, in)); ok {
			response := Errorf(http.StatusBadRequest, "request body: %s", invalid.Cause)
			if errors.Is(invalid.Kind, strictjson.ErrNewer) {
				return UnknownFieldError{response}
			}
			return response
		}
	}
	clientIn(r.Context()).setAuthor(in)
	clientIn(r.Context()).setSubject(in)
	return authorizeFields(r.Context(), in)
}

// readBody returns a request body of at most MaxBody bytes.
func readBody(r *http.Request) ([]byte, error) {
	var text []byte
	err := error(&http.MaxBytesError{Limit: MaxBody})
	if r.ContentLength <= MaxBody {
		text, err = io.ReadAll(http.MaxBytesReader(nil, r.Body, MaxBody))
	}
	if err == nil {
		return text, nil
	}
	_, _ = io.CopyN(io.Discard, r.Body, maxDiscarded)
	if tooLarge, ok := errors.AsType[*http.MaxBytesError](err); ok {
		return nil, Errorf(http.StatusRequestEntityTooLarge, "request body: exceeds the limit of %s", pg.Bytes(tooLarge.Limit).Human())
	}
	return nil, Errorf(http.StatusBadRequest, "request body: %s", err)
}

// command completes a route with a JSON body and no response data.
func command[S, In any](f func(S, context.Context, In) error, route Route) Command[In] {
	serve := func(s S, ctx context.Context, in In) (struct{}, error) { return struct{}{}, f(s, ctx, in) }
	return Command[In](body(serve, route))
}

func onNodes(cause state.Trigger) func(RunService, context.Context, NodesRequest) (RunStarted, error) {
	return func(s RunService, ctx context.Context, r NodesRequest) (RunStarted, error) {
		return s.StartNodeAction(ctx, cause, r)
	}
}

func changePrimary(
	kind state.FailoverKind,
) func(FailoverService, context.Context, FailoverRequest) (FailoverResponse, error) {
	return func(s FailoverService, ctx context.Context, r FailoverRequest) (FailoverResponse, error) {
		if err := r.check(kind); err != nil {
			return FailoverResponse{}, err
		}
		return s.Failover(ctx, kind, r)
	}
}

func preflight(s FailoverService, r *http.Request) (dryrun.Preview, error) {
	var none dryrun.Preview
	q := r.URL.Query()
	request := FailoverRequest{To: q.Get("to"), Site: q.Get("site")}
	for name, field := range map[string]*bool{
		"accept_data_loss": &request.AcceptLoss, "old_primary_stopped": &request.OldPrimaryStopped, "force": &request.Force,
	} {
		text := q.Get(name)
		if text == "" {
			continue
		}
		value, err := strconv.ParseBool(text)
		if err != nil {
			return none, Errorf(http.StatusBadRequest, "%s must be true or false, not %q", name, text)
		}
		*field = value
	}
	var err error
	request.At, err = queryTime(q, "at")
	if err != nil {
		return none, err
	}
	kind := state.FailoverKind(r.PathValue("cause"))
	if kind != state.KindFailover && kind != state.KindSwitchover {
		return none, Errorf(http.StatusNotFound, "unknown preflight %q: use failover or switchover", kind)
	}
	if err := request.check(kind); err != nil {
		return none, err
	}
	return s.Preflight(r.Context(), kind, request)
}

// latestDecision can replace the event number in a path. It selects the latest choice of a primary, or the choice in
// progress.
const latestDecision = "latest"

func decision(s FailoverService, r *http.Request) (DecisionResponse, error) {
	text := r.PathValue("event")
	if text == latestDecision {
		return s.Decision(r.Context(), 0)
	}
	event, err := strconv.ParseUint(text, 10, 64)
	if err != nil || event == 0 {
		return DecisionResponse{}, Errorf(http.StatusBadRequest,
			"%q is not an event number: use one from ramctrl events -o json, or latest", text)
	}
	return s.Decision(r.Context(), event)
}

func backups(s BackupService, r *http.Request) ([]BackupInfo, error) {
	return s.Backups(r.Context(), r.URL.Query().Get("repository"))
}

func backup(s BackupService, r *http.Request) (BackupDetail, error) {
	return s.Backup(r.Context(), r.URL.Query().Get("repository"), r.PathValue("id"))
}

func restorable(s BackupService, r *http.Request) (Restorable, error) {
	return s.Restorable(r.Context(), r.URL.Query().Get("repository"))
}
