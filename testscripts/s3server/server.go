package s3server

import (
	"bytes"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest"
)

// Bucket is the name of the bucket that every new server has.
const Bucket = "ram"

// The credentials of every server. Their format is the one that Garage requires.
const (
	AccessKey = "GK0123456789abcdef01234567"
	SecretKey = "5ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2"
)

const startTimeout = 2 * time.Minute

// Env returns the environment of a client: the credentials of the servers, and none of the machine's own.
func Env() map[string]string {
	return map[string]string{
		"AWS_ACCESS_KEY_ID": AccessKey, "AWS_SECRET_ACCESS_KEY": SecretKey, "AWS_SESSION_TOKEN": "", "AWS_PROFILE": "",
		"AWS_REGION": "us-east-1", "AWS_EC2_METADATA_DISABLED": "true",
		"AWS_CONFIG_FILE": os.DevNull, "AWS_SHARED_CREDENTIALS_FILE": os.DevNull,
	}
}

// Server is a running S3 server with one empty bucket.
type Server struct {
	// Endpoint is the server's URL, such as http://127.0.0.1:40123.
	Endpoint string
	// Dir contains the objects, as files named Dir/Bucket/key.
	Dir string
}

// URL returns the repository URL for a prefix of the bucket, for use in a spec.
func (s Server) URL(prefix string) string {
	return fmt.Sprintf("s3://%s/%s?region=us-east-1&endpoint=%s&use_path_style=true", Bucket, prefix, s.Endpoint)
}

// Setenv adds Env to the environment of the test's own process. Like t.Setenv, it cannot be used in parallel tests.
func Setenv(t testing.TB) {
	t.Helper()
	for name, value := range Env() {
		t.Setenv(name, value)
	}
}

// Start starts a server that runs until the test ends. It skips the test with -short, and fails it if the server cannot
// be built or started.
func Start(t testing.TB) Server {
	t.Helper()
	if testing.Short() {
		t.Skip("integration test")
	}
	path, err := program(t.Context())
	if err != nil {
		t.Fatalf("S3 server: %v", err)
	}
	s := Server{Dir: t.TempDir()}
	if err := os.Mkdir(filepath.Join(s.Dir, Bucket), 0o700); err != nil {
		t.Fatal(err)
	}
	address := net.JoinHostPort("127.0.0.1", strconv.Itoa(pgtest.FreePort(t)))
	s.Endpoint = "http://" + address
	// Store metadata in sidecar files, because not every file system has extended attributes.
	gateway := exec.Command(path, "--port", address, "--quiet", "posix", "--sidecar", t.TempDir(), s.Dir)
	gateway.Env = append(os.Environ(), "ROOT_ACCESS_KEY="+AccessKey, "ROOT_SECRET_KEY="+SecretKey)
	Run(t, gateway)
	Await(t, func() error {
		response, err := http.Get(s.Endpoint)
		if err != nil {
			return err
		}
		return response.Body.Close()
	})
	return s
}

// Run starts a process that is killed when the test ends, even if the test binary is killed. Pdeathsig is tied to the
// thread that started the process, so that thread stays locked.
func Run(t testing.TB, command *exec.Cmd) {
	t.Helper()
	output := &lockedBuffer{}
	command.Stdout, command.Stderr = output, output
	if command.SysProcAttr == nil {
		command.SysProcAttr = &syscall.SysProcAttr{}
	}
	command.SysProcAttr.Pdeathsig = syscall.SIGKILL
	started, ended := make(chan error, 1), make(chan struct{})
	go func() {
		defer close(ended)
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := command.Start()
		started <- err
		if err == nil {
			command.Wait()
		}
	}()
	if err := <-started; err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		command.Process.Kill()
		<-ended
		if t.Failed() {
			t.Logf("%s:\n%s", filepath.Base(command.Path), output.String())
		}
	})
}

// Await retries a step of a server's setup until it succeeds. It fails the test after two minutes.
func Await(t testing.TB, step func() error) {
	t.Helper()
	for deadline := time.Now().Add(startTimeout); ; time.Sleep(100 * time.Millisecond) {
		err := step()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("the server is not ready after %v: %v", startTimeout, err)
		}
	}
}

// lockedBuffer collects output that is read while the process may still write.
type lockedBuffer struct {
	mu     sync.Mutex // guards buffer
	buffer bytes.Buffer
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buffer.Write(p)
}

func (b *lockedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buffer.String()
}
