# Tests packet mode with the real Npcap, and with a Windows container as the client.
# It needs a disposable Windows Server 2022 with Docker and Npcap, and the MSI in the directory `packages`.
. "$PSScriptRoot/docker.ps1"
if (Test-Path C:\ProgramData\ha-agent\agent.toml) { throw 'this machine has an agent: use a disposable machine' }
$phoenix = "http://${vip}:50808/"

# The pings only cause ARP requests. The node's own address shows that the client's network works.
function Test-VipArp {
    $null = Invoke-Program 0 docker exec client netsh interface ipv4 delete arpcache
    $null = (Test-Ping $vip), (Test-Ping $own)
    if (-not (Get-ClientArpEntry $own)) { throw "the client cannot resolve $own" }
    [bool](Get-ClientArpEntry $vip)
}

function Assert-Silence {
    foreach ($round in 1..3) {
        if (Test-VipArp) { throw "the client resolved $vip in round $round" }
    }
}

function Invoke-Curl([string[]]$Options) {
    Invoke-Program 0 docker exec client curl.exe --fail --silent --show-error --max-time 60 @Options $phoenix
}

# Only the wait repeats, because a second attempt at the job would hide a damaged one.
function Send-PrintJob {
    Wait-For 'the application behind the VIP' { Invoke-Curl '--connect-timeout', 5; $true } -Seconds 180
    $sent, $returned = "$env:TEMP\sent.bin", "$env:TEMP\returned.bin"
    $bytes = [byte[]]::new(4MB)
    [Random]::new().NextBytes($bytes)
    [IO.File]::WriteAllBytes($sent, $bytes)
    Invoke-Program 0 docker cp $sent client:C:\sent.bin
    Invoke-Curl '--data-binary', '@C:\sent.bin', '--output', 'C:\returned.bin'
    Invoke-Program 0 docker cp client:C:\returned.bin $returned
    Assert-SameFile $sent $returned
}

function Invoke-ProcessCall([string]$Call) {
    Invoke-Program 0 powershell -NoProfile -NonInteractive -File "$PSScriptRoot\suspend.ps1" $Call (Get-AgentId) -NoWatchdog
}

# Phoenix's ports are in the ephemeral range, so they are taken before Docker's NAT can reserve them.
Test-Claim 'HTTP.sys listens on the wildcard address' -Required {
    $null = Start-EchoServer '+' 50808, 50809, 5022, 5555
}
Test-Claim 'A container starts on a private network' -Required { Start-Client }
# The agent declines the VIP on an adapter that forwards. The client needs no other network.
Test-Claim 'The adapter does not forward' -Required {
    Set-NetIPInterface -InterfaceIndex (Get-TestAdapter) -AddressFamily IPv4 -Forwarding Disabled
    # The command fails if nothing matches.
    Get-NetIPInterface -InterfaceIndex (Get-TestAdapter) -AddressFamily IPv4 -Forwarding Disabled
}
Test-Claim 'Nothing answers ARP for the VIP before setup' -Required { Assert-Silence }
Test-Claim 'The MSI installs' -Required { Install-Msi packages\ha-agent-*-x64.msi }
Test-Claim 'The self-test passes with the container as its peer' {
    Invoke-Program 0 docker cp (Get-Command ha-agent).Source client:C:\ha-agent.exe
    # The peer waits for the test to begin.
    Invoke-Program 0 docker exec --detach client cmd /c "C:\ha-agent.exe selftest --connect $vip >C:\peer.txt 2>&1"
    try {
        Invoke-Program 0 ha-agent selftest --address $vip --peer $gateway --report "$evidence\selftest.txt"
    } finally {
        Invoke-Program 0 docker exec client cmd /c 'type C:\peer.txt'
    }
}
# The self-test's transfers would fill the capture.
Test-Claim 'The capture starts' { Start-Capture packet-mode }
Test-Claim 'Setup brings up the VIP, and Windows does not have it' -Required {
    # The guide's other labels need Paragon's files and services, and serving without quorum needs a default gateway.
    Invoke-Setup 0 '--profile', 'dispatcher-suite', '--labels', 'dispatcher', '--disable-rsc'
    Wait-For 'an echo reply' { Test-Ping $vip }
    if (Test-Address $vip) { throw "Windows has $vip" }
}
$delivery = 'A job passes through the VIP and returns intact'
Test-Claim $delivery { Send-PrintJob }
$suspension = 'A suspended agent answers no ARP request'
Test-Claim $suspension {
    Wait-For 'an ARP reply' { Test-VipArp }
    Invoke-ProcessCall NtSuspendProcess
    try { Assert-Silence } finally { Invoke-ProcessCall NtResumeProcess }
}
Test-Claim 'The resumed agent carries a job' -Needs $delivery, $suspension { Send-PrintJob }
$death = 'A killed agent answers no ARP request'
Test-Claim $death {
    Wait-For 'an ARP reply' { Test-VipArp }
    # Windows would restart the agent.
    Set-Service ha-agent -StartupType Disabled
    Stop-Process -Force -Id (Get-AgentId)
    Assert-Silence
}
Test-Claim 'The restarted agent carries a job' -Needs $delivery, $death {
    Set-Service ha-agent -StartupType Automatic
    Start-Service ha-agent
    Send-PrintJob
}
exit $failures.Count
