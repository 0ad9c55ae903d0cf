# The helpers that need no Windows. helpers-test.ps1 tests them.
Set-StrictMode -Version 2
$ErrorActionPreference = 'Stop'
$ProgressPreference = 'SilentlyContinue'
$evidence = (New-Item -ItemType Directory -Force evidence).FullName
$failures = [Collections.Generic.List[string]]::new()

function Add-Result([string]$Claim, [string]$Result, [string]$Detail) {
    $cell = $Detail -replace '[\s|]+', ' ' -replace '^(.{200}).+', '$1...'
    [IO.File]::AppendAllText("$evidence/results.md", "| $Claim | $Result | $cell |`n")
}

# Runs a test, and adds a row to the table of .ci/evidence. The test fails by throwing.
# A failed -Required test ends the script. A -Question never fails it, and shows its last output.
# The test does not run if a claim in -Needs has failed, because its result would mislead.
function Test-Claim([string]$Claim, [scriptblock]$Test, [switch]$Required, [switch]$Question, [string[]]$Needs) {
    foreach ($failed in $failures | Where-Object { $_ -in $Needs }) {
        return Add-Result $Claim 'not run' "needs: $failed"
    }
    Write-Host "== $Claim"
    $log = Join-Path $evidence (($Claim -replace '[^A-Za-z0-9]', '-') + '.log')
    $result, $detail = 'held', ''
    try {
        & $Test | Out-String -Stream -Width 200 | ForEach-Object {
            Write-Host $_
            [IO.File]::AppendAllText($log, "$_`n")
            if ($Question -and $_) { $detail = $_ }
        }
    } catch {
        $result, $detail = 'FAILED', "$_"
        Write-Host $detail
        [IO.File]::AppendAllText($log, "$detail`n$($_.ScriptStackTrace)`n")
        if ($Question) { $result = 'did not hold' } else { $failures.Add($Claim) }
    }
    Add-Result $Claim $result $detail
    if ($Required -and $result -ne 'held') {
        Add-Result 'The remaining tests' 'not run' "needs: $Claim"
        throw "the remaining tests depend on: $Claim"
    }
}

# Returns a program's output, and throws unless its exit code is the first argument.
# The function declares no parameters, because they would capture the program's options.
function Invoke-Program {
    $expected, $name, $rest = $args
    $program = @(Get-Command $name -CommandType Application)[0]
    $words = @($rest | Where-Object { $null -ne $_ })
    # With Stop, Windows PowerShell throws at the first line on standard error.
    $ErrorActionPreference = 'Continue'
    $lines = @()
    & $program @words 2>&1 | ForEach-Object { "$_" } -OutVariable lines
    if ($LASTEXITCODE -ne $expected) {
        throw "$name exited with $LASTEXITCODE, not ${expected}: $($lines | Select-Object -Last 3)"
    }
}

# Repeats a condition until it is true. An error counts as false.
function Wait-For([string]$What, [scriptblock]$Condition, [int]$Seconds = 60, [int]$PauseMs = 500) {
    $clock, $reason = [Diagnostics.Stopwatch]::StartNew(), ''
    do {
        try { if (& $Condition) { return } } catch { $reason = ": $_" }
        Start-Sleep -Milliseconds $PauseMs
    } while ($clock.Elapsed.TotalSeconds -lt $Seconds)
    throw "timed out waiting for $What$reason"
}

# Whether this machine can use the address. Get-NetIPAddress is too slow to time an expiry.
function Test-Address([ipaddress]$Address) {
    try {
        [Net.Sockets.UdpClient]::new([Net.IPEndPoint]::new($Address, 0)).Close()
        $true
    } catch [Net.Sockets.SocketException] { $false }
}

# Returns the target of each ARP frame in a little-endian pcapng file that has this sender.
function Get-ArpTarget([string]$File, [string]$From) {
    $bytes = [IO.File]::ReadAllBytes($File)
    for ($at = 0; $at -lt $bytes.Length; $at += $length) {
        $length = [BitConverter]::ToInt32($bytes, $at + 4)
        if ($length -lt 12 -or $at + $length -gt $bytes.Length) { throw "$File is damaged at byte $at" }
        # An enhanced packet block has type 6, and 28 bytes before its frame.
        if ([BitConverter]::ToInt32($bytes, $at) -ne 6 -or $length -lt 74) { continue }
        $frame = $bytes[($at + 28)..($at + 69)]
        if ($frame[12] -eq 8 -and $frame[13] -eq 6 -and ($frame[28..31] -join '.') -eq $From) {
            $frame[38..41] -join '.'
        }
    }
}

# Returns the MAC address that the output of `arp -a` gives for an address. An unanswered request can leave zeros.
function Find-ArpEntry([string[]]$Table, [string]$Address) {
    foreach ($line in $Table) {
        $ip, $mac, $null = -split $line
        if ($ip -eq $Address -and $mac -match '^(\w\w-){5}\w\w$' -and $mac -ne '00-00-00-00-00-00') { $mac }
    }
}

function Assert-SameFile([string]$Expected, [string]$Actual) {
    if ((Get-FileHash $Expected).Hash -ne (Get-FileHash $Actual).Hash) {
        throw "$Actual ($((Get-Item $Actual).Length) bytes) differs from $Expected ($((Get-Item $Expected).Length) bytes)"
    }
}

# Returns a background job that answers each HTTP request with its body. On Windows it listens through HTTP.sys.
function Start-EchoServer([string]$Address, [int[]]$Ports) {
    $server = Start-Job -ArgumentList $Address, $Ports {
        param([string]$Address, [int[]]$Ports)
        $ErrorActionPreference = 'Stop'
        $listener = [Net.HttpListener]::new()
        foreach ($port in $Ports) { $listener.Prefixes.Add("http://${Address}:$port/") }
        $listener.Start()
        'listening'
        while ($true) {
            $next = $listener.GetContextAsync()
            # PowerShell cannot stop a job during a blocking call.
            while (-not $next.Wait(200)) { }
            $body = [IO.MemoryStream]::new()
            try {
                $next.Result.Request.InputStream.CopyTo($body)
                $next.Result.Response.Close($body.ToArray(), $true)
            } catch { $next.Result.Response.Abort() }
        }
    }
    Wait-For 'the echo server' { Receive-Job -Keep $server }
    $server
}
