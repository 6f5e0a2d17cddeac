// Has cert-manager's Vault client sign the CSR on standard input, as its controller does, and prints
// the certificate and CA as JSON. The arguments are the server, the path and an AppRole's two IDs.
// The module's path begins with cert-manager's, so that it may import the internal client.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/cert-manager/cert-manager/internal/vault"
	v1 "github.com/cert-manager/cert-manager/pkg/apis/certmanager/v1"
	corev1 "k8s.io/api/core/v1"
	listers "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"
)

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func main() {
	secret := &corev1.Secret{Data: map[string][]byte{"id": []byte(os.Args[4])}}
	secret.Namespace, secret.Name = "shop", "approle"
	secrets := cache.NewIndexer(cache.MetaNamespaceKeyFunc, cache.Indexers{})
	check(secrets.Add(secret))

	login := &v1.VaultAppRole{Path: "approle", RoleId: os.Args[3]}
	login.SecretRef.Name, login.SecretRef.Key = "approle", "id"
	issuer := &v1.Issuer{}
	issuer.Spec.Vault = &v1.VaultIssuer{
		Server: os.Args[1], Path: os.Args[2], Auth: v1.VaultAuth{AppRole: login}}

	client, err := vault.New(context.Background(), "shop",
		func(string) vault.CreateToken { return nil }, listers.NewSecretLister(secrets), issuer, false)
	check(err)
	check(client.IsVaultInitializedAndUnsealed())
	csr, err := io.ReadAll(os.Stdin)
	check(err)
	certificate, ca, err := client.Sign(csr, time.Hour)
	check(err)
	check(json.NewEncoder(os.Stdout).Encode(
		map[string]string{"certificate": string(certificate), "ca": string(ca)}))
}
