<?php
// Drives Laravel's lock on phpredis: `locks.php laravel PORT`. test_clients.py has the protocol.
require 'Illuminate/Cache/autoload.php';

$servers = ['default' => ['host' => '127.0.0.1', 'port' => (int) $argv[2], 'database' => 0]];
$store = new Illuminate\Cache\RedisStore(new Illuminate\Redis\RedisManager(null, 'phpredis', $servers));

echo exec('dpkg-query --show --showformat \'${Version}\' php-illuminate-cache'), "\n";
$locks = [];
while ($line = fgets(STDIN)) {
    [$operation, $holder, $name] = explode(' ', trim($line));
    if ($operation === 'acquire') {
        $locks[$holder] = $store->lock($name, 600);
    }
    $succeeded = $locks[$holder]->$operation();
    // phpredis returns false for an error, which must not pass for a busy lock.
    echo $store->lockConnection()->client()->getLastError() ?? ($succeeded ? 'yes' : 'no'), "\n";
}
