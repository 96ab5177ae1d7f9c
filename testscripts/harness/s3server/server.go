package s3server

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// Bucket is the name of the bucket that every new server has.
const Bucket = "ram"

// The credentials of every server. Their format is the one that Garage requires.
const (
	AccessKey = "GK0123456789abcdef01234567"
	SecretKey = "5ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2e75ec2"
)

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
	testenv.Start(t, gateway)
	testenv.Await(t, func() error {
		response, err := http.Get(s.Endpoint)
		if err != nil {
			return err
		}
		return response.Body.Close()
	})
	return s
}
