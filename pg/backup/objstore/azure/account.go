package azure

import (
	"cmp"
	"context"
	"errors"
	"net/url"
	"os"
	"strconv"
	"strings"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azidentity"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"

	"github.com/ramhq/ram/pg/backup/objstore"
)

// account holds the address and credentials of a storage account. Without a connection string, key or shared access
// signature, requests use a Microsoft Entra ID token.
type account struct {
	connection string   // a connection string; if it is set, the other fields are empty
	service    *url.URL // its query is the shared access signature, if any
	name, key  string
}

// endpoint holds the components of the service address.
type endpoint struct {
	account, domain, protocol string
	cdn, emulator             bool
}

// findAccount determines the account from the URL parameters and the environment. Credentials are tried in this order:
// account key, shared access signature, connection string, token.
func findAccount(p *objstore.Parameters) (account, error) {
	connection := cmp.Or(os.Getenv("AZURE_STORAGE_CONNECTION_STRING"), os.Getenv("AZURE_STORAGEBLOB_CONNECTIONSTRING"))
	environment := endpoint{
		account:  cmp.Or(os.Getenv("AZURE_STORAGE_ACCOUNT"), setting(connection, "AccountName")),
		domain:   os.Getenv("AZURE_STORAGE_DOMAIN"),
		protocol: cmp.Or(os.Getenv("AZURE_STORAGE_PROTOCOL"), setting(connection, "DefaultEndpointsProtocol")),
		cdn:      isSet("AZURE_STORAGE_IS_CDN"), emulator: isSet("AZURE_STORAGE_IS_LOCAL_EMULATOR"),
	}
	chosen := endpoint{
		account: cmp.Or(p.Text("storage_account"), environment.account), domain: cmp.Or(p.Text("domain"), environment.domain),
		protocol: cmp.Or(p.Choice("protocol", "http", "https"), environment.protocol),
		cdn:      environment.cdn, emulator: environment.emulator,
	}
	// A parameter that is present overrides the environment even if it is false.
	if p.Has("cdn") {
		chosen.cdn = p.Flag("cdn")
	}
	if p.Has("localemu") {
		chosen.emulator = p.Flag("localemu")
	}
	if err := p.Err(); err != nil {
		return account{}, err
	}
	name := os.Getenv("AZURE_STORAGE_ACCOUNT")
	key := os.Getenv("AZURE_STORAGE_KEY")
	signature := os.Getenv("AZURE_STORAGE_SAS_TOKEN")
	hasKey := name != "" && key != ""
	if !hasKey && signature == "" && connection != "" {
		return account{connection: connection}, nil
	}
	service, err := chosen.address()
	if err != nil {
		return account{}, err
	}
	switch {
	case hasKey:
		return account{service: service, name: name, key: key}, nil
	case signature != "":
		// The signature is valid for one service and must not be sent to a different one given in the URL.
		if own, err := environment.address(); err != nil || own.Scheme != service.Scheme || !strings.EqualFold(own.Host, service.Host) {
			return account{}, errors.New("the URL cannot name another service when AZURE_STORAGE_SAS_TOKEN is set; " +
				"use AZURE_STORAGE_ACCOUNT")
		}
		service.RawQuery = strings.TrimPrefix(signature, "?")
		if _, err := url.ParseQuery(service.RawQuery); err != nil {
			return account{}, errors.New("AZURE_STORAGE_SAS_TOKEN is not a valid shared access signature")
		}
	}
	return account{service: service}, nil
}

func isSet(variable string) bool {
	set, err := strconv.ParseBool(os.Getenv(variable))
	return err == nil && set
}

// address returns the URL of the service. The account is normally a subdomain. An emulator expects it in the path, and
// the domain of a CDN already identifies it.
func (p endpoint) address() (*url.URL, error) {
	if p.account == "" {
		return nil, errors.New("no storage account: set AZURE_STORAGE_ACCOUNT, or add it to the URL (?storage_account=name)")
	}
	domain := cmp.Or(p.domain, "blob.core.windows.net")
	host := p.account + "." + domain
	switch {
	case p.emulator || strings.HasPrefix(domain, "127.0.0.1") || strings.HasPrefix(domain, "localhost"):
		host = domain + "/" + p.account
	case p.cdn:
		host = domain
	}
	u, err := url.Parse(cmp.Or(p.protocol, "https") + "://" + host)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" {
		return nil, errors.New("the storage account, domain and protocol do not form a valid URL")
	}
	return u, nil
}

// setting returns the value of a key in a connection string, or "".
func setting(connection, name string) string {
	for pair := range strings.SplitSeq(connection, ";") {
		if value, found := strings.CutPrefix(strings.TrimSpace(pair), name+"="); found {
			return value
		}
	}
	return ""
}

// client returns the client of a container. It sends no request.
func (a account) client(name string, o azcore.ClientOptions) (*container.Client, error) {
	options := &container.ClientOptions{ClientOptions: o}
	if a.connection != "" {
		client, err := container.NewClientFromConnectionString(a.connection, name, options)
		if err != nil {
			return nil, errors.New("AZURE_STORAGE_CONNECTION_STRING needs AccountName or BlobEndpoint, " +
				"and a base64 AccountKey or a SharedAccessSignature")
		}
		return client, nil
	}
	address := a.service.JoinPath(name).String()
	switch {
	case a.key != "":
		key, err := container.NewSharedKeyCredential(a.name, a.key)
		if err != nil {
			return nil, errors.New("AZURE_STORAGE_KEY is not base64")
		}
		return container.NewClientWithSharedKeyCredential(address, key, options)
	case a.service.RawQuery != "":
		// The address contains a shared access signature.
		return container.NewClientWithNoCredential(address, options)
	}
	// The identity services have their own retry policies.
	identity, err := azidentity.NewDefaultAzureCredential(&azidentity.DefaultAzureCredentialOptions{
		ClientOptions: azcore.ClientOptions{Transport: o.Transport},
	})
	if err != nil {
		return nil, objstore.CredentialsError(err, 0)
	}
	return container.NewClient(address, tokenCredential{identity}, options)
}

// tokenCredential distinguishes the errors of the token service from those of the store.
type tokenCredential struct{ azcore.TokenCredential }

// GetToken implements azcore.TokenCredential.
func (c tokenCredential) GetToken(ctx context.Context, o policy.TokenRequestOptions) (azcore.AccessToken, error) {
	token, err := c.TokenCredential.GetToken(ctx, o)
	if err == nil {
		return token, nil
	}
	failure, ok := errors.AsType[*azidentity.AuthenticationFailedError](err)
	if ok && failure.RawResponse != nil {
		return token, objstore.CredentialsError(err, failure.RawResponse.StatusCode)
	}
	e := objstore.CredentialsError(err, 0)
	e.Temporary = e.Temporary || ok // the service did not respond; azidentity does not wrap the cause
	return token, e
}
