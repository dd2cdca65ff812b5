// Uses go-redis as an application would: `go run . go-redis HOST:PORT`.
//
// Each line of input is a prefix for keys, and starts a round. The answer is one line: `ok`, or what went wrong.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"reflect"
	"time"

	"github.com/redis/go-redis/v9"
)

// A command that has run, and whose reply is a T.
type command[T any] interface {
	Name() string
	Result() (T, error)
}

func expect[T any](sent command[T], expected T) error {
	found, err := sent.Result()
	if err != nil {
		return fmt.Errorf("%s: %w", sent.Name(), err)
	}
	if !reflect.DeepEqual(found, expected) {
		return fmt.Errorf("%s: expected %v, found %v", sent.Name(), expected, found)
	}
	return nil
}

func play(ctx context.Context, client *redis.Client, key string) error {
	text, count, hash, set, scores := key+":text", key+":count", key+":hash", key+":set", key+":scores"
	bob := redis.Z{Member: "bob", Score: 2.5}
	transaction := client.TxPipeline()
	added, members := transaction.SAdd(ctx, set, "a"), transaction.SMembers(ctx, set)
	if _, err := transaction.Exec(ctx); err != nil {
		return fmt.Errorf("exec: %w", err)
	}
	if err := client.Get(ctx, text).Err(); !errors.Is(err, redis.Nil) {
		return fmt.Errorf("get: expected no value, found the error %v", err)
	}
	return errors.Join(
		expect(added, 1),
		expect(members, []string{"a"}),
		expect(client.Set(ctx, text, "grüß", 10*time.Minute), "OK"),
		expect(client.SetNX(ctx, text, "other", time.Minute), false),
		expect(client.Get(ctx, text), "grüß"),
		expect(client.IncrBy(ctx, count, 7), 7),
		expect(client.ExpireNX(ctx, count, time.Minute), true),
		expect(client.HSet(ctx, hash, "name", "alice"), 1),
		expect(client.HGetAll(ctx, hash), map[string]string{"name": "alice"}),
		expect(client.ZAdd(ctx, scores, bob), 1),
		expect(client.ZRangeWithScores(ctx, scores, 0, -1), []redis.Z{bob}),
		expect(client.Del(ctx, text, count, hash, set, scores), 5),
	)
}

func main() {
	if len(os.Args) != 3 || os.Args[1] != "go-redis" {
		log.Fatal("give go-redis, and an address")
	}
	client := redis.NewClient(&redis.Options{Addr: os.Args[2]})
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		if err := play(context.Background(), client, lines.Text()); err != nil {
			fmt.Printf("%q\n", err)
		} else {
			fmt.Println("ok")
		}
	}
	if err := lines.Err(); err != nil {
		log.Fatal(err)
	}
}
