// Stores and reads every byte value through a generated client. The argument is a node's URL.
package main

import (
	"bytes"
	"context"
	"io"
	"log"
	"os"

	"generated/openapi"
)

func main() {
	config := openapi.NewConfiguration()
	config.Servers = openapi.ServerConfigurations{{URL: os.Args[1]}}
	api, ctx := openapi.NewAPIClient(config).ObjectsAPI, context.Background()
	value := make([]byte, 256)
	for index := range value {
		value[index] = byte(index)
	}
	// The generated client represents binary bodies as files.
	check(os.WriteFile("value", value, 0o600))
	file, err := os.Open("value")
	check(err)
	_, err = api.PutObject(ctx, "generated", "go/key").Body(file).W(2).TimeoutMs(30000).Execute()
	check(err)
	file, _, err = api.GetObject(ctx, "generated", "go/key").ReadQuorum(2).TimeoutMs(30000).Execute()
	check(err)
	found, err := io.ReadAll(file)
	check(err)
	check(os.Remove(file.Name()))
	if !bytes.Equal(found, value) {
		log.Fatalf("read %q", found)
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
