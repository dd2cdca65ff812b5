<?php

// Takes and releases the locks of one PHP library: `php php-locks.php LIBRARY HOST:PORT DATABASE`.
//
// A line of input is `take NAME SECONDS` or `release`. The answer is one line: `ok`, `busy`, or what went wrong.
// Each attempt makes a new connection. The function of each library returns the way to release the lock, or null.

declare(strict_types=1);

use Symfony\Component\Lock\LockFactory;
use Symfony\Component\Lock\Store\RedisStore;

require __DIR__ . '/php-shared.php';

function lockSession(string $address, int $database, string $name, int $seconds): ?Closure
{
    $release = function (): void {
        expect(warningsOf(session_write_close(...)), []);
    };
    return startSession($address, $database, $name, $seconds) ? $release : null;
}

function lockLaravel(string $address, int $database, string $name, int $seconds): ?Closure
{
    $lock = laravelStore(laravelRedis($address, $database))->lock($name, $seconds);
    return $lock->get() ? $lock->release(...) : null;
}

function lockSymfony(string $address, int $database, string $name, int $seconds): ?Closure
{
    require_once 'Symfony/Component/Lock/autoload.php';
    $locks = new LockFactory(new RedisStore(phpredis($address, $database), $seconds));
    $lock = $locks->createLock($name, $seconds, autoRelease: false);
    return $lock->acquire() ? $lock->release(...) : null;
}

[, $library, $address, $database] = $argv;
$take = match ($library) {
    'phpredis-session' => lockSession(...),
    'laravel' => lockLaravel(...),
    'symfony' => lockSymfony(...),
};
$release = null;
serve(function (string $line) use ($take, $address, $database, &$release): string {
    if ($line === 'release') {
        $release();
        return 'ok';
    }
    [, $name, $seconds] = explode(' ', $line);
    $release = $take($address, (int) $database, $name, (int) $seconds);
    return $release === null ? 'busy' : 'ok';
});
