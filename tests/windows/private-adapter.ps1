# Creates an adapter with the static address HA_OWN_ADDRESS/24 on an internal Hyper-V switch.
#
# The tests of native mode cannot use a hosted runner's own adapter, because Azure answers every ARP
# request there.
$ErrorActionPreference = 'Stop'

function Wait-For([string]$What, [scriptblock]$Condition) {
    foreach ($attempt in 1..60) {
        if (& $Condition) { return }
        Start-Sleep -Seconds 1
    }
    throw "timed out waiting for $What"
}

$alias = 'vEthernet (ha-test)'
New-VMSwitch -Name ha-test -SwitchType Internal | Out-Null
Wait-For $alias { Get-NetIPInterface -AddressFamily IPv4 | Where-Object InterfaceAlias -eq $alias }
Set-NetIPInterface -InterfaceAlias $alias -AddressFamily IPv4 -Dhcp Disabled
New-NetIPAddress -InterfaceAlias $alias -IPAddress $env:HA_OWN_ADDRESS -PrefixLength 24 | Out-Null
Wait-For $env:HA_OWN_ADDRESS { (Get-NetIPAddress -IPAddress $env:HA_OWN_ADDRESS).AddressState -eq 'Preferred' }
Get-NetIPInterface -InterfaceAlias $alias -AddressFamily IPv4 | Format-List *
