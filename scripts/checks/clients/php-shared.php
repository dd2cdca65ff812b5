<?php

// Connects the PHP libraries, and answers the lines of input.

declare(strict_types=1);

use Illuminate\Cache\RedisStore;
use Illuminate\Redis\RedisManager;

function phpredis(string $address, int $database): Redis
{
    [$host, $port] = explode(':', $address);
    $redis = new Redis();
    $redis->connect($host, (int) $port);
    expect($redis->select($database), true);
    return $redis;
}

/** The connection `default` uses database 0. */
function laravelRedis(string $address, int $lockDatabase): RedisManager
{
    require_once 'Illuminate/Cache/autoload.php';
    require_once 'Illuminate/Redis/autoload.php';
    [$host, $port] = explode(':', $address);
    $server = ['host' => $host, 'port' => (int) $port];
    return new RedisManager(null, 'phpredis', [
        'default' => $server,
        'locks' => [...$server, 'database' => $lockDatabase],
    ]);
}

function laravelStore(RedisManager $redis): RedisStore
{
    return (new RedisStore($redis, 'laravel'))->setLockConnection('locks');
}

/** Returns whether the session has its lock. Without it, phpredis 5 still reads the session, but never writes it. */
function startSession(string $address, int $database, string $id, int $lockSeconds): bool
{
    if (session_status() === PHP_SESSION_ACTIVE) {
        // An earlier failure has left it open.
        warningsOf(session_abort(...));
    }
    ini_set('redis.session.locking_enabled', '1');
    ini_set('redis.session.lock_expire', (string) $lockSeconds);
    ini_set('redis.session.lock_retries', '1');
    session_id($id);
    $warnings = warningsOf(fn (): bool => session_start([
        'save_handler' => 'redis',
        'save_path' => "tcp://$address?database=$database",
        'use_cookies' => false,
        'cache_limiter' => '',
    ]));
    if (preg_grep('/session lock/', $warnings)) {
        warningsOf(session_abort(...));
        return false;
    }
    expect($warnings, []);
    expect(session_status(), PHP_SESSION_ACTIVE);
    return true;
}

/**
 * The functions of sessions report most failures only as warnings.
 *
 * @return list<string>
 */
function warningsOf(Closure $action): array
{
    $warnings = [];
    set_error_handler(function (int $level, string $message) use (&$warnings): bool {
        $warnings[] = "$message (level $level)";
        return true;
    });
    try {
        $action();
    } finally {
        restore_error_handler();
    }
    return $warnings;
}

function expect(mixed $found, mixed $expected): void
{
    if ($found !== $expected) {
        throw new UnexpectedValueException('expected ' . json_encode($expected) . ', found ' . json_encode($found));
    }
}

/**
 * Answers each line of input with one line: the result of `$answer`, or what went wrong.
 *
 * @param Closure(string): string $answer
 */
function serve(Closure $answer): void
{
    ini_set('display_errors', 'stderr');
    while (($line = fgets(STDIN)) !== false) {
        try {
            $text = $answer(trim($line));
        } catch (Throwable $error) {
            $text = describe($error);
        }
        // Unlike `echo`, this is no output of a page, after which PHP would start no session.
        fwrite(STDOUT, "$text\n");
    }
}

function describe(Throwable $error): string
{
    $isOurs = fn (array $frame): bool => dirname($frame['file'] ?? '') === __DIR__;
    $frame = current(array_filter($error->getTrace(), $isOurs));
    $text = basename($frame['file']) . ":{$frame['line']}";
    for ($cause = $error; $cause !== null; $cause = $cause->getPrevious()) {
        $text .= ': ' . $cause->getMessage();
    }
    return preg_replace('/\s+/', ' ', $text);
}
