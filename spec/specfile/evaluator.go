package specfile

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/ramhq/ram/spec/hclspec"
)

const (
	// maxOutputBytes limits the output of the evaluator subprocess. It equals the API's limit on the size of a spec.
	maxOutputBytes = 16 << 20
	// maxInputs limits the number of files and environment variables that a spec may read.
	maxInputs = 10_000
)

// Evaluator evaluates specs in a subprocess, which isolates this process from their expressions. The subprocess has no
// files, secrets or privileges; it requests each file and environment variable from its parent. An Evaluator is safe
// for concurrent use.
type Evaluator struct {
	// Command is the command line of a process that calls ServeEvaluation.
	Command []string

	mu   sync.Mutex // guards last
	last *evaluation
}

// evaluation is a cached result, with the digests of its inputs.
type evaluation struct {
	request  [sha256.Size]byte              // the digest of the request
	inputs   map[inputKey][sha256.Size]byte // the digest of each input
	response message
	// err is nil or wraps ErrTooExpensive. It is cached only until retryAt, because the host may have been overloaded.
	err     error
	retryAt time.Time
}

// inputKey identifies an input that the subprocess requests.
type inputKey struct{ file, variable, module string }

// retryDelay is the delay before a spec that was too expensive is evaluated again.
const retryDelay = 5 * time.Minute

// message is the unit of the protocol between the two processes, encoded as JSON.
type message struct {
	// The request.
	Sources          []hclspec.Source  `json:"sources,omitempty"`
	Vars             map[string]string `json:"vars,omitempty"`
	IgnoreUndeclared bool              `json:"ignore_undeclared,omitempty"`
	VarFiles         []hclspec.Source  `json:"var_files,omitempty"`

	// A request for an input, and its reply. The files of a module are in Sources.
	Module   string `json:"module,omitempty"`
	ReadFile string `json:"read_file,omitempty"`
	Env      string `json:"env,omitempty"`
	Text     []byte `json:"text,omitempty"`
	Found    bool   `json:"found,omitempty"`

	// The response.
	Done   bool           `json:"done,omitempty"`
	Result hclspec.Result `json:"result,omitzero"`
	// Error is why the input could not be read, or why the evaluation failed.
	Error string `json:"error,omitempty"`
}

// Evaluate is like the function Evaluate, but runs in a subprocess and caches the last result. If e is nil, it
// evaluates in this process.
func (e *Evaluator) Evaluate(ctx context.Context, sources []hclspec.Source, opts hclspec.Options) (hclspec.Result, error) {
	if e == nil {
		return Evaluate(ctx, sources, opts)
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	request, err := json.Marshal(message{
		Sources: sources, Vars: opts.Vars, VarFiles: opts.VarFiles, IgnoreUndeclared: opts.IgnoreUndeclared,
	})
	if err != nil {
		return hclspec.Result{}, err
	}
	if e.last == nil || !e.last.validFor(sha256.Sum256(request), opts) {
		e.last = nil
		next := &evaluation{request: sha256.Sum256(request), inputs: map[inputKey][sha256.Size]byte{}}
		next.err = next.run(ctx, e.Command, request, opts)
		if next.err != nil && !errors.Is(next.err, ErrTooExpensive) {
			return hclspec.Result{}, next.err
		}
		next.retryAt = time.Now().Add(retryDelay)
		e.last = next
	}
	return e.last.response.Result, e.last.err
}

// validFor reports whether the cached result is valid for request, that is, whether all inputs are unchanged. The cache
// pays off because a watched spec file is read every few seconds and rarely changes.
func (e *evaluation) validFor(request [sha256.Size]byte, opts hclspec.Options) bool {
	if e.request != request || e.err != nil && time.Now().After(e.retryAt) {
		return false
	}
	for key, digest := range e.inputs {
		if readInput(key, opts).digest() != digest {
			return false
		}
	}
	return true
}

// readInput returns the reply to a request for a module, a file or an environment variable.
func readInput(key inputKey, opts hclspec.Options) message {
	if key.module != "" {
		sources, err := opts.ReadModule(key.module)
		if err != nil {
			return message{Error: err.Error()}
		}
		return message{Sources: sources, Found: true}
	}
	if key.file == "" {
		value, found := opts.Env(key.variable)
		return message{Text: []byte(value), Found: found}
	}
	text, err := opts.ReadFile(key.file)
	if err != nil {
		return message{Error: err.Error()}
	}
	return message{Text: text, Found: true}
}

func (m message) digest() [sha256.Size]byte {
	return sha256.Sum256(fmt.Appendf(nil, "%t %q %q %s", m.Found, m.Error, m.Sources, m.Text))
}

// run starts the subprocess, serves its requests for inputs, and sets e.response.
func (e *evaluation) run(ctx context.Context, command []string, request []byte, opts hclspec.Options) error {
	ctx, cancel := context.WithTimeout(ctx, maxDuration+5*time.Second)
	defer cancel()
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Dir = "/"
	cmd.Env = []string{"GOTRACEBACK=none", fmt.Sprintf("GOMEMLIMIT=%d", maxMemory)}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.WaitDelay = time.Second
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start the spec evaluator subprocess: %w", err)
	}
	err = e.exchange(request, stdout, stdin, opts)
	ctxErr := ctx.Err()
	cancel() // no further output is expected
	_ = cmd.Wait()
	switch {
	// Errors cross the pipe as text. The subprocess reports only two: errTooBig and errTooSlow.
	case err == nil && e.response.Error == errTooBig.Error():
		return errTooBig
	case err == nil && e.response.Error != "":
		return errTooSlow
	case err == nil, errors.Is(err, ErrTooExpensive):
		return err
	case errors.Is(ctxErr, context.DeadlineExceeded):
		return errTooSlow
	case ctxErr != nil:
		return ctxErr
	}
	// The subprocess has exited without a response, as it does when it reaches a resource limit.
	firstLine, _, _ := strings.Cut(stderr.String(), "\n")
	return fmt.Errorf("%w: the evaluator subprocess exited (%s)", ErrTooExpensive,
		cmp.Or(firstLine, fmt.Sprintf("%v, %s", err, cmd.ProcessState)))
}

// exchange sends the request to the subprocess, and serves its reads of files, modules and environment variables until
// the final response arrives. It records a digest of each input.
func (e *evaluation) exchange(request []byte, stdout io.Reader, stdin io.Writer, opts hclspec.Options) error {
	if _, err := stdin.Write(request); err != nil {
		return err
	}
	in, out := json.NewDecoder(io.LimitReader(stdout, maxOutputBytes)), json.NewEncoder(stdin)
	for {
		var m message
		if err := in.Decode(&m); err != nil {
			return err
		}
		if m.Done {
			e.response = m
			return nil
		}
		key := inputKey{m.ReadFile, m.Env, m.Module}
		reply := readInput(key, opts)
		e.inputs[key] = reply.digest()
		if len(e.inputs) > maxInputs {
			return fmt.Errorf("%w: they read more than %d files and variables", ErrTooExpensive, maxInputs)
		}
		if err := out.Encode(reply); err != nil {
			return err
		}
	}
}

// ServeEvaluation is the main function of the subprocess. It drops its privileges, evaluates one spec, and returns an
// exit code.
func ServeEvaluation(stdin io.Reader, stdout io.Writer) int {
	if err := confine(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	in, out := json.NewDecoder(stdin), json.NewEncoder(stdout)
	var request message
	if err := in.Decode(&request); err != nil {
		return 1
	}
	fetch := func(query message) message {
		var reply message
		if out.Encode(query) != nil || in.Decode(&reply) != nil {
			os.Exit(1) // the parent has exited
		}
		return reply
	}
	result, err := Evaluate(context.Background(), request.Sources, hclspec.Options{
		Vars: request.Vars, VarFiles: request.VarFiles, IgnoreUndeclared: request.IgnoreUndeclared,
		Env: func(name string) (string, bool) {
			reply := fetch(message{Env: name})
			return string(reply.Text), reply.Found
		},
		ReadFile: func(name string) ([]byte, error) {
			reply := fetch(message{ReadFile: name})
			if !reply.Found {
				return nil, errors.New(reply.Error)
			}
			return reply.Text, nil
		},
		ReadModule: func(dir string) ([]hclspec.Source, error) {
			reply := fetch(message{Module: dir})
			if !reply.Found {
				return nil, errors.New(reply.Error)
			}
			return reply.Sources, nil
		},
	})
	response := message{Done: true, Result: result}
	if err != nil {
		response.Error = err.Error()
	}
	// Use a new encoder, because after an error the evaluation's goroutine keeps running and may still use out.
	if json.NewEncoder(stdout).Encode(response) != nil {
		return 1
	}
	return 0
}
