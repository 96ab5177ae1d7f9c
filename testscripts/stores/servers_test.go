package stores

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/s3server"
)

const (
	bucket       = s3server.Bucket
	azureAccount = "ramtest"
	azureKey     = s3server.SecretKey // it is also valid base64
)

// store is an implementation of an object store.
type store struct {
	name string
	// url is a repository URL with placeholders for the path (bucket/prefix) and for the host and port.
	url string
	// start starts a server with an empty bucket, and returns its address. public is the address that clients use.
	start func(t *testing.T, public string) string

	ignoresConditions bool // a write with IfAbsent replaces an existing object
	ignoresSignatures bool
}

const s3URL = "s3://%s?endpoint=http://%s"

var stores = []store{
	{name: "versitygw", url: s3URL, start: startVersitygw},
	{name: "MinIO", url: s3URL, start: startMinIO},
	{name: "SeaweedFS", url: s3URL, start: startSeaweedFS},
	{name: "Garage", url: s3URL, start: startGarage, ignoresConditions: true},
	{name: "Azurite", url: "azblob://%s?protocol=http&localemu=true&domain=%s", start: startAzurite},
	{name: "fake-gcs-server", url: "gs://%s#%s", start: startFakeGCS, ignoresSignatures: true},
}

// program returns the path of a binary that .ci/install/stores.sh installs.
func program(t *testing.T, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		t.Skipf("%s is not in the PATH; make test-integration AREA=stores installs it", name)
	}
	return path
}

// condaProgram is like program, for a binary that .ci/install/stores.sh can install only with micromamba.
func condaProgram(t *testing.T, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		t.Skipf("missing: %s is not in the PATH; with micromamba, make test-integration AREA=stores installs it", name)
	}
	return path
}

func freePort(t *testing.T) string { return strconv.Itoa(pgtest.FreePort(t)) }

func loopback(port string) string { return net.JoinHostPort("127.0.0.1", port) }

// serve runs a server until the test ends. env is added to the environment.
func serve(t *testing.T, env []string, path string, args ...string) {
	t.Helper()
	cmd := exec.Command(path, args...)
	cmd.Env, cmd.Dir = append(os.Environ(), env...), t.TempDir()
	testenv.Start(t, cmd)
}

func writeFile(t *testing.T, name, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func s3Client(address string) *s3.Client {
	return s3.New(s3.Options{
		Region: "us-east-1", BaseEndpoint: new("http://" + address), RetryMaxAttempts: 1,
		Credentials: credentials.NewStaticCredentialsProvider(s3server.AccessKey, s3server.SecretKey, ""),
	})
}

// createS3Bucket waits until the server has created the bucket and accepts an object.
func createS3Bucket(t *testing.T, address string) {
	t.Helper()
	client := s3Client(address)
	testenv.Await(t, func() error {
		_, err := client.CreateBucket(t.Context(), &s3.CreateBucketInput{Bucket: new(bucket)})
		return err
	})
	testenv.Await(t, func() error {
		_, err := client.PutObject(t.Context(), &s3.PutObjectInput{
			Bucket: new(bucket), Key: new("ready"), Body: strings.NewReader("x"),
		})
		return err
	})
}

func startVersitygw(t *testing.T, _ string) string {
	return strings.TrimPrefix(s3server.Start(t).Endpoint, "http://")
}

func startMinIO(t *testing.T, _ string) string {
	address := loopback(freePort(t))
	env := []string{
		"MINIO_ROOT_USER=" + s3server.AccessKey, "MINIO_ROOT_PASSWORD=" + s3server.SecretKey, "MINIO_UPDATE=off",
		"MINIO_BROWSER=off",
	}
	serve(t, env, condaProgram(t, "minio"), "server", "--address", address, "--certs-dir", t.TempDir(), t.TempDir())
	createS3Bucket(t, address)
	return address
}

func startSeaweedFS(t *testing.T, _ string) string {
	identities := writeFile(t, "s3.json", fmt.Sprintf(
		`{"identities": [{"name": "ram", "actions": ["Admin"], "credentials": [{"accessKey": %q, "secretKey": %q}]}]}`,
		s3server.AccessKey, s3server.SecretKey))
	port := freePort(t)
	args := []string{
		"server", "-dir=" + t.TempDir(), "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-volume.max=60",
		"-master.volumeSizeLimitMB=256", "-s3", "-s3.port=" + port, "-s3.port.iceberg=0", "-s3.config=" + identities,
	}
	ports := []string{port}
	for _, name := range []string{
		"master.port", "master.port.grpc", "volume.port", "volume.port.grpc", "filer.port", "filer.port.grpc", "s3.port.grpc",
	} {
		other := freePort(t)
		args, ports = append(args, "-"+name+"="+other), append(ports, other)
	}
	t.Cleanup(func() { // the server creates sockets in /tmp, named after its ports, and does not remove them
		for _, port := range ports {
			sockets, _ := filepath.Glob("/tmp/seaweedfs-*-" + port + ".sock")
			for _, socket := range sockets {
				_ = os.Remove(socket)
			}
		}
	})
	serve(t, nil, condaProgram(t, "weed"), args...)
	createS3Bucket(t, loopback(port))
	return loopback(port)
}

func startGarage(t *testing.T, _ string) string {
	path, address, rpc := condaProgram(t, "garage"), loopback(freePort(t)), loopback(freePort(t))
	config := writeFile(t, "garage.toml", fmt.Sprintf(`metadata_dir = %q
data_dir = %q
replication_factor = 1
rpc_bind_addr = %q
rpc_public_addr = %[3]q
rpc_secret = %q
[s3_api]
s3_region = "us-east-1"
api_bind_addr = %q
`, t.TempDir(), t.TempDir(), rpc, s3server.SecretKey, address))
	serve(t, nil, path, "-c", config, "server")
	garage := func(args ...string) (output string) {
		testenv.Await(t, func() error {
			var stderr strings.Builder
			cmd := exec.CommandContext(t.Context(), path, append([]string{"-c", config}, args...)...)
			cmd.Stderr = &stderr
			out, err := cmd.Output()
			if output = string(out); err != nil {
				return fmt.Errorf("garage %s: %w: %s", args[0], err, &stderr)
			}
			return nil
		})
		return output
	}
	node, _, _ := strings.Cut(garage("node", "id", "--quiet"), "@")
	garage("layout", "assign", "--zone", "test", "--capacity", "1G", node)
	garage("layout", "apply", "--version", "1")
	garage("key", "import", "--yes", s3server.AccessKey, s3server.SecretKey)
	garage("bucket", "create", bucket)
	garage("bucket", "allow", "--read", "--write", bucket, "--key", s3server.AccessKey)
	return address
}

func startAzurite(t *testing.T, _ string) string {
	port := freePort(t)
	// The SDK requests a newer API version than Azurite lists.
	serve(t, []string{"AZURITE_ACCOUNTS=" + azureAccount + ":" + azureKey}, program(t, "azurite-blob"), "--blobHost",
		"127.0.0.1",
		"--blobPort", port, "--location", t.TempDir(), "--silent", "--disableTelemetry", "--skipApiVersionCheck")
	client, err := container.NewClientFromConnectionString(
		fmt.Sprintf("AccountName=%s;AccountKey=%s;BlobEndpoint=http://%s/%[1]s", azureAccount, azureKey,
			loopback(port)), bucket, nil)
	if err != nil {
		t.Fatal(err)
	}
	testenv.Await(t, func() error {
		_, err := client.Create(t.Context(), nil)
		return err
	})
	return loopback(port)
}

func startFakeGCS(t *testing.T, public string) string {
	port := freePort(t)
	serve(t, nil, program(t, "fake-gcs-server"), "-scheme", "http", "-host", "127.0.0.1", "-port", port,
		"-log-level", "error",
		"-filesystem-root", t.TempDir(), "-external-url", "http://"+public, "-public-host", public)
	testenv.Await(t, func() error {
		response, err := http.Post("http://"+loopback(port)+"/storage/v1/b", "application/json",
			strings.NewReader(`{"name": "`+bucket+`"}`))
		if err != nil {
			return err
		}
		return response.Body.Close()
	})
	return loopback(port)
}
