// The closed loop with raftlock's own Go client. The import is relative because Debian's
// sources of etcd's client are built without modules.
package main

import (
	"context"
	"strings"

	raftlock "../../../wire/clients/go"
)

func withRaftlock() contenders {
	shared := make([]*raftlock.Client, min(*connections, *clients))
	for i := range shared {
		shared[i] = must(raftlock.New(raftlock.WithEndpoints(strings.Split(*endpoints, ",")...), raftlock.WithTimeout(callTimeout)))
	}
	return contenders{
		lock: func(ctx context.Context, i int, name string) (int64, func() error, error) {
			lock, err := shared[i%len(shared)].Acquire(ctx, name)
			if err != nil {
				return 0, nil, err
			}
			return lock.Token(), func() error { return lock.Release(ctx) }, nil
		},
		finish: func() (left []string) {
			ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
			defer cancel()
			for event, err := range shared[0].WatchPrefix(ctx, prefix) {
				if must(event, err).Kind == raftlock.EventSynced {
					break
				} else if event.Kind == raftlock.EventHolder {
					left = append(left, event.Name)
				}
			}
			for _, client := range shared {
				must(0, client.Close())
			}
			return left
		},
	}
}
