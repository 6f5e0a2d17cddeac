// Reads a SecretStore and an ExternalSecret from standard input, asks the Vault provider of
// External Secrets for the data as its controller does, and prints the Secret's data as JSON.
// KUBECONFIG names the cluster.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"

	esv1 "github.com/external-secrets/external-secrets/apis/externalsecrets/v1"
	"github.com/external-secrets/external-secrets/pkg/provider/vault"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/config"
	"sigs.k8s.io/yaml"
)

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func main() {
	var store esv1.SecretStore
	var wanted esv1.ExternalSecret
	documents := strings.Split(string(must(io.ReadAll(os.Stdin))), "\n---\n")
	check(yaml.UnmarshalStrict([]byte(documents[0]), &store))
	check(yaml.UnmarshalStrict([]byte(documents[1]), &wanted))

	ctx := context.Background()
	kube := must(client.New(must(config.GetConfig()), client.Options{}))
	provider := &vault.Provider{NewVaultClient: vault.NewVaultClient}
	must(provider.ValidateStore(&store))
	secrets := must(provider.NewClient(ctx, &store, kube, store.Namespace))
	if result := must(secrets.Validate()); result != esv1.ValidationResultReady {
		check(fmt.Errorf("the store is %v", result))
	}

	data := map[string]string{}
	for _, from := range wanted.Spec.DataFrom {
		var found map[string][]byte
		if from.Find != nil {
			found = must(secrets.GetAllSecrets(ctx, *from.Find))
		} else {
			found = must(secrets.GetSecretMap(ctx, *from.Extract))
		}
		for name, value := range found {
			data[name] = string(value)
		}
	}
	for _, one := range wanted.Spec.Data {
		data[one.SecretKey] = string(must(secrets.GetSecret(ctx, one.RemoteRef)))
	}
	check(secrets.Close(ctx))
	check(json.NewEncoder(os.Stdout).Encode(data))
}
