# Tests helpers.ps1 on any platform.
$work = New-Item -ItemType Directory (Join-Path ([IO.Path]::GetTempPath()) (New-Guid))
Push-Location $work
. "$PSScriptRoot/helpers.ps1"

function Assert-Result([string]$Pattern, [scriptblock]$Action) {
    $actual = try { (& $Action 6>$null) -join ',' } catch { "error: $_" }
    if ($actual -notlike $Pattern) { throw "{$Action} returned '$actual', not '$Pattern'" }
}

try {
    Assert-Result 'b' {
        Test-Claim a { 'output' }
        Test-Claim b { 'before'; throw "x|`ny" }
        Test-Claim c -Question { throw 'no' }
        Test-Claim d -Question { 1; 2 }
        $failures
    }
    Assert-Result '| a | held |  |,| b | FAILED | x y |,| c | did not hold | no |,| d | held | 2 |' {
        Get-Content "$evidence/results.md"
    }
    Assert-Result 'before,x|,y,*' { Get-Content "$evidence/b.log" }
    Assert-Result 'error: *depend on: e' { Test-Claim e -Required { throw 'no' } }
    Assert-Result '*,| The remaining tests | not run | needs: e |,| f | not run | needs: b |,| g | held |  |' {
        Test-Claim f -Question -Needs a, b { }
        Test-Claim g -Needs a { }
        Get-Content "$evidence/results.md"
    }

    Assert-Result 'git version *' { Invoke-Program 0 git --version }
    Assert-Result 'unknown option*' { Invoke-Program 129 git --absent -u }
    Assert-Result 'error: git exited with 0, not 3: git version*' { Invoke-Program 3 git --version }
    Assert-Result 'error: *' { Invoke-Program 0 ha-absent }

    Assert-Result '' { Wait-For loopback { Test-Address 127.0.0.1 } }
    Assert-Result 'False' { Test-Address 203.0.113.77 }
    Assert-Result 'error: timed out waiting for x: why' { Wait-For x { throw 'why' } -Seconds 0 -PauseMs 1 }

    $block = [byte[]]::new(76)
    $block[0], $block[4], $block[40], $block[41] = 6, 76, 8, 6
    ([byte[]](192, 0, 2, 100, 0, 0, 0, 0, 0, 0, 192, 0, 2, 254)).CopyTo($block, 56)
    [IO.File]::WriteAllBytes("$work/arp", $block + $block)
    Assert-Result '192.0.2.254,192.0.2.254' { Get-ArpTarget "$work/arp" 192.0.2.100 }
    Assert-Result '' { Get-ArpTarget "$work/arp" 192.0.2.254 }
    [IO.File]::WriteAllBytes("$work/arp", $block[0..50])
    Assert-Result 'error: *damaged*' { Get-ArpTarget "$work/arp" 192.0.2.100 }

    $table = '', 'Interface: 192.0.2.254 --- 0x11', '  Internet Address      Physical Address      Type',
        '  192.0.2.100           00-15-5d-01-02-03     dynamic', '  192.0.2.7             00-00-00-00-00-00     invalid',
        '  192.0.2.8                                   invalid'
    Assert-Result '00-15-5d-01-02-03' { Find-ArpEntry $table 192.0.2.100 }
    foreach ($absent in 1, 7, 8, 254) { Assert-Result '' { Find-ArpEntry $table "192.0.2.$absent" } }

    $probe = [Net.Sockets.TcpListener]::new([ipaddress]::Loopback, 0)
    $probe.Start()
    $port = $probe.LocalEndpoint.Port
    $probe.Stop()
    $null = Start-EchoServer 127.0.0.1 $port
    $bytes = [byte[]]::new(4MB)
    [Random]::new(1).NextBytes($bytes)
    [IO.File]::WriteAllBytes("$work/sent", $bytes)
    Assert-Result '200' { (Invoke-WebRequest -NoProxy "http://127.0.0.1:$port/").StatusCode }
    Invoke-WebRequest -NoProxy "http://127.0.0.1:$port/" -Method Post -InFile sent -OutFile returned
    Assert-Result '' { Assert-SameFile sent returned }
    $bytes[-1] = $bytes[-1] -bxor 1
    [IO.File]::WriteAllBytes("$work/returned", $bytes)
    Assert-Result 'error: returned * differs from sent *' { Assert-SameFile sent returned }
    Assert-Result 'error: *' { Assert-SameFile absent absent }
} finally {
    Get-Job | Remove-Job -Force
    Pop-Location
    Remove-Item -Recurse $work
}
